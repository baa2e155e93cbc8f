//! When the table of gateways changes, and its text. Every member follows this by itself, so the version is
//! the same log position on all of them. After a restart it is the position of the stored state, which
//! includes all earlier changes.

use muster_documents::services::gateway::GatewayTableDoc;
use muster_leader::serving::{routes, table};
use muster_model::ids::Token;
use muster_model::row_key::Key;
use muster_security::ClusterSecret;
use muster_state::{Changes, State};
use parking_lot::Mutex;
use tokio::sync::watch;

/// Whether the changes of the entry at `index` may alter the table.
pub fn is_changed(state: &State, changes: &Changes, index: u64) -> bool {
    let has_services = state.services().next().is_some();
    // The end of an attempt changes the row of its replica.
    let is_of_replica =
        |token: Token| state.attempt(token).is_some_and(|attempt| state.replica(attempt.at.job).is_some());
    routes::generation(state) == index
        || changes.keys.iter().any(|key| match key {
            Key::Service(_) => true,
            Key::Job(id) => {
                has_services && state.job(*id).is_some_and(|job| job.spec.called_services().next().is_some())
            }
            Key::Live(token) => has_services && is_of_replica(*token),
            Key::Worker(worker) => has_services && state.tokens_of(*worker).into_iter().any(is_of_replica),
            _ => false,
        })
}

/// The table of one member. It is only built when a gateway asks for it.
#[derive(Debug, Default)]
pub struct Tables {
    version: watch::Sender<u64>,
    /// The last version that was built, as JSON.
    built: Mutex<(u64, String)>,
}

impl Tables {
    /// Wakes the waiting gateways if the version is new.
    pub fn publish(&self, version: u64) {
        self.version.send_if_modified(|known| std::mem::replace(known, version) != version);
    }

    #[must_use]
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    /// The table of this state, which has this version.
    pub fn json(&self, state: &State, version: u64, secret: &ClusterSecret) -> String {
        let mut built = self.built.lock();
        if built.0 != version {
            let services = table::services(state);
            let mut keys = routes::keys(state);
            keys.extend(routes::job_keys(state, &|job| secret.job_key(job)));
            let routes = routes::entries(state);
            let doc = GatewayTableDoc { version, services, routes, keys, restricted: Vec::new() }
                .with_restricted_apart();
            *built = (version, serde_json::to_string(&doc).unwrap_or_default());
        }
        built.1.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::{JobId, WorkerId};
    use muster_model::services::service::ServiceId;
    use muster_model::services::service_rows::ServiceKey;

    #[test]
    fn gateway_table_does_not_change_with_other_jobs() {
        let changes = |keys: Vec<Key>| Changes { keys, ..Changes::default() };
        let others = vec![Key::Job(JobId(1)), Key::Live(Token(1)), Key::Worker(WorkerId(1))];
        assert!(!is_changed(&State::new(), &changes(others), 7));
        let id = ServiceId { namespace: "default".to_owned(), name: "digits".to_owned() };
        assert!(is_changed(&State::new(), &changes(vec![Key::Service(Box::new(ServiceKey::Head(id)))]), 7));
    }
}
