//! Tests of the audit log: one entry for each call, in the log entry with its effect.

use crate::test_state::TestJob;
use crate::{Entry, State};
use muster_model::access::audit::{AuditChain, AuditCommand, AuditRow, AuditedCall};
use muster_model::command::{Command, Request, Target};
use muster_model::ids::JobId;
use muster_model::time::{Stamp, Wall};
use std::collections::BTreeMap;

/// A state and the stored rows of its audit log.
#[derive(Default)]
struct Audited {
    state: State,
    index: u64,
    rows: BTreeMap<u64, AuditRow>,
}

impl Audited {
    /// Applies these commands as one log entry.
    fn apply(&mut self, commands: &[Command]) {
        self.index += 1;
        let stamp = Stamp { wall: Wall(5), ..Stamp::default() };
        for command in commands {
            let applied = self.state.apply(Entry { index: self.index, stamp, command });
            for (number, row) in applied.changes.audit {
                match row {
                    Some(row) => drop(self.rows.insert(number, row)),
                    None => drop(self.rows.remove(&number)),
                }
            }
        }
        assert_eq!(self.state.check(), Ok(()));
        let mut chain = AuditChain::new(self.state.audit_head());
        self.rows.iter().try_for_each(|(number, row)| chain.next(*number, row)).expect("a chain");
        chain.finish().expect("a complete chain");
    }

    /// Call, object, error and count of each entry.
    fn entries(&self) -> Vec<String> {
        let text = |row: &AuditRow| {
            let entry = &row.entry;
            let AuditedCall { user, call, object, .. } = &entry.call;
            format!("{user} {call} {object:?} {:?} {}", entry.error, entry.count)
        };
        self.rows.values().map(text).collect()
    }
}

fn call(name: &str, object: &str, commands: u32) -> Command {
    let call = AuditedCall {
        user: "ann".to_owned(),
        from: "10.0.0.9".to_owned(),
        call: name.to_owned(),
        object: object.to_owned(),
    };
    Command::Audit(Box::new(AuditCommand::Call { call, commands }))
}

fn submit(id: &str) -> Command {
    let request = Request { id: id.to_owned(), user: "ann".to_owned() };
    let spec = TestJob::new().task(&[]).bytes();
    Command::Submit { request, spec, parts: 0, forecast_micro_usd: None }
}

fn cancel(id: &str, job: u64) -> Command {
    let request = Request { id: id.to_owned(), user: "ann".to_owned() };
    Command::Cancel { request, target: Target { job: JobId(job), task: None, index: None } }
}

#[test]
fn audit_entry_has_the_result_of_its_call() {
    let mut test = Audited::default();
    test.apply(&[call("Submit", "", 1), submit("r1"), submit("not audited")]);
    test.apply(&[call("Cancel", "1", 1), cancel("r2", 1)]);
    test.apply(&[call("Cancel", "9", 1), cancel("r3", 9)]);
    test.apply(&[call("Change", "1, 2", 2), cancel("r4", 1), cancel("r5", 2)]);
    let expected = [
        "ann Submit \"1\" \"\" 1",
        "ann Cancel \"1\" \"\" 1",
        "ann Cancel \"9\" \"JOB_NOT_FOUND\" 0",
        "ann Change \"1, 2\" \"\" 1",
    ];
    assert_eq!(test.entries(), expected);
}

#[test]
fn audit_entry_is_not_repeated_with_its_request() {
    let mut test = Audited::default();
    for _ in 0..2 {
        test.apply(&[call("Submit", "", 1), submit("r1")]);
    }
    assert_eq!(test.entries().len(), 1);
}

#[test]
fn audit_call_ends_with_its_log_entry() {
    let mut test = Audited::default();
    test.apply(&[call("Submit", "", 2), submit("r1")]);
    test.apply(&[submit("r2")]);
    assert_eq!(test.entries().len(), 0);
}

#[test]
fn audit_log_forgets_old_entries_and_stays_a_chain() {
    let mut test = Audited::default();
    let record = |count| {
        let command =
            AuditCommand::Record { call: AuditedCall::default(), error: "FORBIDDEN".to_owned(), count };
        Command::Audit(Box::new(command))
    };
    test.apply(&[record(1), record(2), record(3)]);
    let hash = test.rows[&2].hash;
    test.apply(&[Command::Audit(Box::new(AuditCommand::Remove { last: 2, hash }))]);
    assert_eq!(test.rows.keys().collect::<Vec<_>>(), [&3]);
    // The newest entry stays.
    let hash = test.rows[&3].hash;
    test.apply(&[Command::Audit(Box::new(AuditCommand::Remove { last: 3, hash }))]);
    assert_eq!(test.entries(), ["  \"\" \"FORBIDDEN\" 3"]);
}
