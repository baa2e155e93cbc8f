//! The notes that the ranks of a gang exchange, as small objects of the store.

use super::Whose;
use super::task::Equipment;
use futures::StreamExt;
use muster_blobs::Store;
use muster_grading::pairing::{Address, Proposal, Rotation};
use muster_model::jobs::image_version::job_pin_key;
use muster_saving::{Event, Note, Topic};
use serde::{Deserialize, Serialize};
use serde_json::{from_slice, to_vec};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Time limit for one read or write.
const CALL_MAX: Duration = Duration::from_secs(5);
/// A store that does not answer delays a stop by this time.
const REPORT_WITHIN: Duration = Duration::from_secs(1);
/// Maximum number of notes that are read at once.
const READS_MAX: usize = 64;

#[derive(Debug, Serialize, Deserialize)]
struct ProposalNote {
    #[serde(flatten)]
    proposal: Proposal,
    #[serde(default)]
    rotation: Rotation,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum DeclinedNote {
    Step(u64),
    Revision(u64, u32),
}

#[derive(Clone)]
pub(super) struct GangNotes {
    whose: Arc<Whose>,
    store: Store,
}

impl GangNotes {
    pub fn new(with: &Equipment) -> Self {
        Self { whose: with.whose.clone(), store: with.store.clone() }
    }

    fn key(&self, topic: Topic, rank: u32) -> String {
        let name = match topic {
            Topic::Proposal => "proposal".to_owned(),
            Topic::Declined => "declined".to_owned(),
            Topic::News => "news".to_owned(),
            Topic::Unpaired => "unpaired".to_owned(),
            Topic::Participation => rank.to_string(),
            Topic::Reports => format!("report {rank}"),
            Topic::Probe => format!("{rank} ended"),
        };
        job_pin_key(self.whose.at.job.0, &format!("folder {} {name}", self.whose.token))
    }

    /// The machine asks again for a note that it does not get.
    pub async fn read(self, topic: Topic, ranks: Range<u32>) -> Event {
        let read = |rank: u32| {
            let (store, key) = (self.store.clone(), self.key(topic, rank));
            async move { decode(topic, rank, &store.get_at(&key).await.ok()?).ok() }
        };
        let within = if topic == Topic::Reports { REPORT_WITHIN } else { CALL_MAX };
        let mut reads = futures::stream::iter(ranks).map(read).buffer_unordered(READS_MAX);
        let mut notes = Vec::new();
        while let Ok(Some(note)) = timeout(within, reads.next()).await {
            notes.extend(note);
        }
        Event::NotesRead { topic, notes }
    }

    pub async fn write(self, note: Note) -> Event {
        let topic = note.topic();
        let key = self.key(topic, self.whose.rank);
        let is_stored = match encode(note) {
            Ok(bytes) => matches!(timeout(CALL_MAX, self.store.put_at(&key, bytes.into())).await, Ok(Ok(()))),
            Err(_) => false,
        };
        Event::NoteWritten { topic, is_stored }
    }
}

fn encode(note: Note) -> serde_json::Result<Vec<u8>> {
    match note {
        Note::Proposal(proposal, rotation) => to_vec(&ProposalNote { proposal, rotation }),
        Note::Declined(Address { step, revision: 0 }) => to_vec(&DeclinedNote::Step(step)),
        Note::Declined(Address { step, revision }) => to_vec(&DeclinedNote::Revision(step, revision)),
        Note::News(at_ms) => to_vec(&at_ms),
        Note::Unpaired(save) => to_vec(&save),
        Note::Participation { participation, .. } => to_vec(&participation),
        Note::Report { report, .. } => to_vec(&report),
        Note::Probe { at_ms, .. } => to_vec(&at_ms),
    }
}

fn decode(topic: Topic, rank: u32, bytes: &[u8]) -> serde_json::Result<Note> {
    Ok(match topic {
        Topic::Proposal => {
            let ProposalNote { proposal, rotation } = from_slice(bytes)?;
            Note::Proposal(proposal, rotation)
        }
        Topic::Declined => Note::Declined(match from_slice(bytes)? {
            DeclinedNote::Step(step) => Address { step, revision: 0 },
            DeclinedNote::Revision(step, revision) => Address { step, revision },
        }),
        Topic::News => Note::News(from_slice(bytes)?),
        Topic::Unpaired => Note::Unpaired(from_slice(bytes)?),
        Topic::Participation => Note::Participation { rank, participation: from_slice(bytes)? },
        Topic::Reports => Note::Report { rank, report: from_slice(bytes)? },
        Topic::Probe => Note::Probe { rank, at_ms: from_slice(bytes)? },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_grading::pairing::{Participation, UnpairedSave};
    use serde::de::DeserializeOwned;
    use serde_json::{Value, from_value, json, to_value};

    fn repeated<T: Serialize + DeserializeOwned>(note: &Value) -> Value {
        to_value(from_value::<T>(note.clone()).unwrap()).unwrap()
    }

    #[test]
    fn notes_of_a_gang_have_the_fields_of_0_5_0() {
        let id = json!({
            "told": 5, "number": 5, "counts": {"step-#.pt": 2}, "is_counted": true, "ended_ms": 9_000,
            "idle_ms": 700, "has_data": true, "has_parts": false, "serial": 2,
        });
        let rotation = json!({"steps": {"/step-#.pt": [4, 5]}, "removed": [], "removed_up_to": {}});
        let proposal = json!({
            "step": 5, "revision": 1, "id": id, "is_addition": true, "is_amendment": true, "is_doubtful": false,
            "makes_saves": true, "rotation": rotation, "replaced_ms": 9_500,
        });
        let unpaired = json!({"after": {"step": 4, "revision": 0}, "step": 5, "is_told": true});
        assert_eq!(repeated::<ProposalNote>(&proposal), proposal);
        assert_eq!(repeated::<UnpairedSave>(&unpaired), unpaired);
        assert_eq!(to_value(Participation::Silent).unwrap(), json!(true));
        for (revision, note) in [(0, json!(5)), (2, json!([5, 2]))] {
            let declined = Note::Declined(Address { step: 5, revision });
            let bytes = encode(declined.clone()).unwrap();
            assert_eq!(serde_json::from_slice::<Value>(&bytes).unwrap(), note);
            assert_eq!(decode(Topic::Declined, 0, &bytes).unwrap(), declined);
        }
    }
}
