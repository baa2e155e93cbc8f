//! Checks that replicas with the same applied entries are equal (I15), as far as their documents
//! show it.

use super::Violation;
use muster_documents::JobDoc;
use std::collections::BTreeMap;

/// Compares every job as reported by each member. The cluster must be idle.
#[must_use]
pub fn judge(members: &[(String, BTreeMap<u64, JobDoc>)]) -> Vec<Violation> {
    let Some(((first, reference), others)) = members.split_first() else { return Vec::new() };
    let mut found = Vec::new();
    for (name, docs) in others {
        let ids = |docs: &BTreeMap<u64, JobDoc>| docs.keys().copied().collect::<Vec<_>>();
        if ids(docs) != ids(reference) {
            let text = format!("{first} knows {} jobs, {name} {}", reference.len(), docs.len());
            found.push(Violation::new("I15", text));
        }
        for (id, doc) in docs {
            if let Some(other) = reference.get(id).filter(|other| *other != doc) {
                let text = format!(
                    "job {id} differs: {first} reports {}, {name} reports {}",
                    brief(other),
                    brief(doc)
                );
                found.push(Violation::new("I15", text));
            }
        }
    }
    found
}

fn brief(doc: &JobDoc) -> String {
    let attempts: usize = doc.tasks.iter().map(|t| t.attempts.len()).sum();
    format!("{} with {attempts} attempts and {} events", doc.state, doc.timeline.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, states: &[&str]) -> (String, BTreeMap<u64, JobDoc>) {
        let doc =
            |(id, state): (u64, &&str)| (id, JobDoc { id, state: (*state).into(), ..JobDoc::default() });
        (name.into(), (1..).zip(states).map(doc).collect())
    }

    #[test]
    fn replica_disagreement_is_reported() {
        assert_eq!(judge(&[member("c1", &["failed"]), member("c2", &["failed"])]), []);
        assert_eq!(judge(&[member("c1", &["failed"]), member("c2", &["succeeded"])]).len(), 1);
        assert_eq!(judge(&[member("c1", &["failed"]), member("c2", &[])]).len(), 1);
    }
}
