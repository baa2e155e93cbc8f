//! What a member reports about itself: Raft, state, certificate, disk, databases, store and calls.

use muster_documents::StateVerdict;
use muster_metrics::{Exposition, Kind};
use muster_node::limits::Limits;
use muster_node::store::room::StoreRoom;
use muster_proto::member::StandingReply;
use muster_raft::{Role, Status};
use muster_storage::WriteStall;
use muster_storage::disk_space::Space;
use muster_telemetry::metrics::Requests;

/// Writes this member's view of the Raft group. `leader` is 0 if it is unknown.
pub fn write_raft(all: &mut Exposition, status: &Status, leader: u64, applied: u64) {
    let voters = status.members.iter().filter(|member| member.voter).count();
    let is_leader = status.role == Role::Leader && leader != 0;
    let gauges = [
        ("muster_raft_term", "Current Raft term, as known by this member.", status.term),
        ("muster_raft_leader", "ID of the leader, as known by this member. 0 if unknown.", leader),
        ("muster_raft_is_leader", "1 on the leader, 0 on other members.", u64::from(is_leader)),
        ("muster_raft_voters", "Number of voters.", voters as u64),
        ("muster_raft_last_applied", "Index of the last log entry that this member applied.", applied),
    ];
    for (name, help, value) in gauges {
        all.family(Kind::Gauge, name, help).count(&[], value);
    }
}

/// Writes what the comparison of this member's state with those of the others has shown.
pub fn write_comparison(all: &mut Exposition, own: &StandingReply) {
    let verdict = crate::cluster::state_verdict(own);
    let help = "1 while comparing this member's state with the others has this result, else 0.";
    let mut family = all.family(Kind::Gauge, "muster_state_verdict", help);
    for word in StateVerdict::WORDS {
        let holds = verdict.as_ref().is_some_and(|verdict| verdict.as_str() == *word);
        family.count(&[("verdict", word)], u64::from(holds));
    }
    let help = "1 while this member keeps a state that differed and was replaced, else 0.";
    all.family(Kind::Gauge, "muster_state_replaced", help)
        .count(&[], u64::from(!own.replaced_state.is_empty()));
}

/// Writes the end of this member's certificate. There is none without TLS, and while the cluster renews it.
pub fn write_certificate(all: &mut Exposition) {
    if let Some(ends) = muster_proto::tls::ends_first() {
        let help = "End of this member's certificate, in seconds since 1970.";
        all.family(Kind::Gauge, "muster_tls_not_after_seconds", help).count(&[], ends);
    }
}

/// Writes the space on the disk with the data directory.
pub fn write_disk(all: &mut Exposition, space: Space) {
    let help = "Free space on the disk with the data directory of this member.";
    all.family(Kind::Gauge, "muster_disk_free_bytes", help).count(&[], space.available);
    let help = "Usable size of the disk with the data directory of this member.";
    all.family(Kind::Gauge, "muster_disk_size_bytes", help).count(&[], space.total);
}

/// Writes the space of a store that is a directory, and the verdict of the leader.
pub fn write_store_room(all: &mut Exposition, room: &StoreRoom, leads: bool) {
    if let Some(space) = room.space() {
        let help = "Free space on the file system of the store.";
        all.family(Kind::Gauge, "muster_store_free_bytes", help).count(&[], space.available);
        let help = "Usable size of the file system of the store.";
        all.family(Kind::Gauge, "muster_store_size_bytes", help).count(&[], space.total);
    }
    if leads {
        let help = "1 while the store fills or is full, else 0. Only on the leader.";
        all.family(Kind::Gauge, "muster_store_fills", help).count(&[], u64::from(room.document().is_some()));
    }
}

/// Writes whether the databases `state/` and `log/` of this member hold writes back.
pub fn write_databases(all: &mut Exposition, stalls: [Option<WriteStall>; 2]) {
    let mut each = |name: &'static str, help: &str, value: fn(WriteStall) -> u64| {
        let mut family = all.family(Kind::Gauge, name, help);
        for (database, stall) in ["state", "log"].into_iter().zip(stalls) {
            if let Some(stall) = stall {
                family.count(&[("database", database)], value(stall));
            }
        }
    };
    each(
        "muster_database_delayed_write_bytes_per_second",
        "Rate to which RocksDB slows down writes. 0 if it does not.",
        |stall| stall.delayed_rate,
    );
    each("muster_database_write_stopped", "1 while RocksDB accepts no writes, else 0.", |stall| {
        u64::from(stall.is_stopped)
    });
}

/// Writes the calls of the API that this member has answered.
pub fn write_requests(all: &mut Exposition, requests: &Requests) {
    let answered = requests.answered();
    let help = "Answered calls of the API, by HTTP status or gRPC status.";
    let mut total = all.family(Kind::Counter, "muster_requests_total", help);
    for (call, seen) in &answered {
        for (code, count) in &seen.codes {
            total.count(&[("call", call), ("code", code)], *count);
        }
    }
    let help = "Time until the first byte of the answer to a call of the API.";
    let mut seconds = all.family(Kind::Histogram, "muster_request_seconds", help);
    for (call, seen) in &answered {
        seconds.histogram(&[("call", call)], &seen.seconds);
    }
}

/// Writes how often clients reached a limit, and their open connections.
pub fn write_limits(all: &mut Exposition, limits: &Limits) {
    let help = "Open connections of clients.";
    let clients = limits.connections().clients() as u64;
    all.family(Kind::Gauge, "muster_client_connections", help).count(&[], clients);
    let help = "Calls and connections of clients that were refused or ended, by the limit that they reached.";
    let mut family = all.family(Kind::Counter, "muster_client_limits_reached_total", help);
    for (limit, count) in limits.reached() {
        family.count(&[("limit", limit)], count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_metrics::Format;

    #[test]
    fn comparison_metrics_name_the_verdict() {
        let mut all = Exposition::new(Format::Prometheus);
        let state_verdict = muster_proto::member::StateVerdict::Differs.into();
        write_comparison(&mut all, &StandingReply { state_verdict, ..StandingReply::default() });
        let text = all.finish();
        let samples: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        let expected = [
            "muster_state_verdict{verdict=\"migrated\"} 0",
            "muster_state_verdict{verdict=\"differs\"} 1",
            "muster_state_verdict{verdict=\"no_majority\"} 0",
            "muster_state_replaced 0",
        ];
        assert_eq!(samples, expected);
    }

    #[test]
    fn database_metrics_leave_out_a_database_that_is_being_replaced() {
        let mut all = Exposition::new(Format::Prometheus);
        write_databases(&mut all, [None, Some(WriteStall { delayed_rate: 4_096, is_stopped: true })]);
        let text = all.finish();
        let samples: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        let expected = [
            "muster_database_delayed_write_bytes_per_second{database=\"log\"} 4096",
            "muster_database_write_stopped{database=\"log\"} 1",
        ];
        assert_eq!(samples, expected);
    }
}
