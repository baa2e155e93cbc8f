//! The fault of a store that fills, with what would free most.

use super::{ClusterFaultDoc, FaultKind};
use crate::figures::{size, span_of_seconds};
use crate::{StoreContentDoc, StoreGainDoc, StoreJobDoc, StoreRoomDoc};

/// Maximum number of kinds, and of jobs, that the fault names.
const NAMED: usize = 3;

impl StoreRoomDoc {
    /// Its figures, as in `40 GiB of 1 TiB free`. Empty for a bucket.
    #[must_use]
    pub fn figures(&self) -> String {
        let Some((free, total)) = self.free.zip(self.size) else { return String::new() };
        let mut text = format!("{} of {} free", size(free), size(total));
        if !self.full
            && let Some(seconds) = self.full_in_seconds
        {
            text += &format!(", enough for about {}", span_of_seconds(rough(seconds) as f64));
        }
        text
    }

    pub(super) fn fault(&self) -> ClusterFaultDoc {
        let mut text = if self.full { "the store is full" } else { "the store is filling up" }.to_owned();
        if self.size.is_some() {
            text += &format!(": {}", self.figures());
        }
        let Some(content) = &self.content else {
            let hint = "`muster store usage` shows what takes the space; prune the store, or enlarge it";
            return ClusterFaultDoc::new(FaultKind::StoreFills, text).with_hint(hint);
        };
        let own: u64 = content.kinds.iter().map(|kind| kind.size).sum();
        text += &format!("; it holds {}{}", size(own), largest(content));
        let used = self.size.zip(self.free).map_or(0, |(total, free)| total.saturating_sub(free));
        let mut steps = Vec::new();
        if own < used / 2 {
            steps.push(format!("other files take {} of its file system: remove some", size(used - own)));
        }
        steps.push(prunes(&content.prunes));
        steps.push("`muster store usage` lists all jobs".to_owned());
        ClusterFaultDoc::new(FaultKind::StoreFills, text).with_hint(steps.join("; "))
    }
}

/// An estimate has no second unit.
fn rough(seconds: u64) -> u64 {
    let unit = [86_400, 3_600].into_iter().find(|unit| seconds >= 2 * unit).unwrap_or(60);
    (seconds / unit).max(1) * unit
}

fn largest(content: &StoreContentDoc) -> String {
    let kinds = content.kinds.iter().filter(|kind| kind.size > 0).take(NAMED).map(|kind| {
        let name = if kind.kind == "blobs" { "outputs and workdirs" } else { &kind.kind };
        format!("{name} {}", size(kind.size))
    });
    let jobs = content.jobs.iter().filter(|job| job.size() > 0).take(NAMED).map(job);
    let lists: [(&str, Vec<String>); 2] =
        [(", most in", kinds.collect()), ("; largest jobs:", jobs.collect())];
    let lists = lists.iter().filter(|(_, list)| !list.is_empty());
    lists.map(|(label, list)| format!("{label} {}", list.join(", "))).collect::<Vec<_>>().concat()
}

fn job(row: &StoreJobDoc) -> String {
    match &row.name {
        Some(name) => format!("{} ({name}) {}", row.job, size(row.size())),
        None => format!("{} with {}", row.job, size(row.size())),
    }
}

fn prunes(all: &[StoreGainDoc]) -> String {
    let Some((first, rest)) = all.split_first() else {
        return "nothing is old enough for `muster store prune`, so enlarge the store".to_owned();
    };
    let mut text =
        format!("`muster store prune --older-than {}d` frees {}", first.older_than_days, size(first.size));
    for other in rest {
        text += &format!(", `--older-than {}d` {}", other.older_than_days, size(other.size));
    }
    text + "; it deletes the results of older jobs, so enlarge the store to keep them"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StoreKindDoc;

    const GIB: u64 = 1 << 30;

    fn room(checkpoints: u64, prunes: Vec<StoreGainDoc>) -> StoreRoomDoc {
        let kind = |kind: &str, size| StoreKindDoc { kind: kind.to_owned(), objects: 1, size };
        let content = StoreContentDoc {
            kinds: vec![kind("checkpoints", checkpoints), kind("blobs", GIB), kind("logs", 0)],
            jobs: vec![StoreJobDoc {
                job: 7,
                name: Some("fit".into()),
                checkpoints,
                ..StoreJobDoc::default()
            }],
            prunes,
        };
        let space = StoreRoomDoc { free: Some(40 * GIB), size: Some(100 * GIB), ..StoreRoomDoc::default() };
        StoreRoomDoc { full_in_seconds: Some(300_000), content: Some(content), ..space }
    }

    #[test]
    fn store_room_fault_names_what_would_free_most() {
        let gain = |older_than_days, gib| StoreGainDoc { older_than_days, size: gib * GIB };
        let fault = room(59 * GIB, vec![gain(90, 12), gain(14, 30)]).fault();
        assert_eq!(
            fault.text,
            "the store is filling up: 40 GiB of 100 GiB free, enough for about 3 d; it holds 60 GiB, most in \
             checkpoints 59 GiB, outputs and workdirs 1 GiB; largest jobs: 7 (fit) 59 GiB"
        );
        let hint = fault.hint.unwrap();
        let expected = "`muster store prune --older-than 90d` frees 12 GiB, `--older-than 14d` 30 GiB; ";
        assert!(hint.starts_with(expected), "{hint}");
    }

    #[test]
    fn store_room_fault_says_if_other_files_fill_the_disk() {
        let hint = room(9 * GIB, Vec::new()).fault().hint.unwrap();
        assert!(
            hint.starts_with("other files take 50 GiB") && hint.contains("nothing is old enough"),
            "{hint}"
        );
    }
}
