//! gRPC: every released service, method, message and field has the same name, number and type.

use crate::change::{BreakingChange, assert_none};
use crate::release::Release;
use crate::source;
use protox::prost_reflect::{DescriptorPool, FieldDescriptor, MessageDescriptor, MethodDescriptor};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const FIELD_HINT: &str = "keep name, number and type of released fields, and add new ones with new numbers";
const METHOD_HINT: &str = "serve the released method again: clients and members of that version call it";

/// Removed fields between members and workers, which the last release needs only beside older programs.
const UNUSED_BY_LAST_RELEASE: [&str; 2] =
    ["muster.worker.v1.Register.spec", "muster.worker.v1.Reports.newer"];

/// Compiles these files, which import each other by file name, to descriptors.
///
/// # Panics
/// The files do not compile.
fn compile(files: &[PathBuf]) -> DescriptorPool {
    let folders: BTreeSet<&Path> = files.iter().filter_map(|file| file.parent()).collect();
    let mut compiler = protox::Compiler::new(folders).expect("folders of protobuf files");
    compiler.open_files(files).unwrap_or_else(|error| panic!("cannot compile {files:?}: {error}"));
    compiler.descriptor_pool()
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries =
        std::fs::read_dir(folder).unwrap_or_else(|error| panic!("cannot read {}: {error}", folder.display()));
    let mut files: Vec<PathBuf> =
        entries.map(|entry| entry.expect("an entry of the folder").path()).collect();
    files.sort();
    files
}

/// All breaking changes from one set of descriptors to another.
fn compare(old: &DescriptorPool, new: &DescriptorPool) -> Vec<BreakingChange> {
    let mut changes = Vec::new();
    for old_message in old.all_messages() {
        match new.get_message_by_name(old_message.full_name()) {
            Some(new_message) => changes.extend(fields(&old_message, &new_message)),
            None => changes.push(BreakingChange::new(
                old_message.full_name(),
                "the message is missing",
                FIELD_HINT,
            )),
        }
    }
    for old_enum in old.all_enums() {
        for value in old_enum.values() {
            let known =
                new.get_enum_by_name(old_enum.full_name()).and_then(|known| known.get_value(value.number()));
            if known.is_none_or(|known| known.name() != value.name()) {
                changes.push(BreakingChange::new(value.full_name(), "the enum value is missing", FIELD_HINT));
            }
        }
    }
    for method in old.services().flat_map(|service| service.methods().collect::<Vec<_>>()) {
        let service = new.get_service_by_name(method.parent_service().full_name());
        let known = service.and_then(|service| service.methods().find(|known| known.name() == method.name()));
        let (before, now) = (signature(&method), known.as_ref().map(signature));
        if now.as_ref() != Some(&before) {
            let change =
                now.map_or("the method is missing".to_owned(), |now| format!("{now} now, and was {before}"));
            changes.push(BreakingChange::new(method.full_name(), change, METHOD_HINT));
        }
    }
    changes
}

fn fields(old: &MessageDescriptor, new: &MessageDescriptor) -> Vec<BreakingChange> {
    let mut changes = Vec::new();
    for field in old.fields() {
        let change = match new.get_field(field.number()) {
            None => format!("field {} is missing", field.number()),
            Some(known) if known.name() != field.name() => {
                format!("field {} is called {} now", field.number(), known.name())
            }
            Some(known) if kind(&known) != kind(&field) => {
                format!("the type is {} now, and was {}", kind(&known), kind(&field))
            }
            Some(known) if field.supports_presence() && !known.supports_presence() => {
                "an absent value can no longer be told from the default".to_owned()
            }
            Some(_) => continue,
        };
        changes.push(BreakingChange::new(field.full_name(), change, FIELD_HINT));
    }
    for field in new.fields() {
        if old.reserved_ranges().any(|numbers| numbers.contains(&field.number())) {
            let change = format!("number {} belonged to a field of an earlier version", field.number());
            changes.push(BreakingChange::new(field.full_name(), change, FIELD_HINT));
        }
    }
    changes
}

/// The type as in a protobuf file.
fn kind(field: &FieldDescriptor) -> String {
    let repeated = if field.is_list() { "repeated " } else { "" };
    format!("{repeated}{:?}", field.kind())
}

/// The request and response types of a method.
fn signature(method: &MethodDescriptor) -> String {
    let stream = |streams: bool| if streams { "stream " } else { "" };
    let (takes, returns) = (stream(method.is_client_streaming()), stream(method.is_server_streaming()));
    format!("({takes}{}) returns ({returns}{})", method.input().full_name(), method.output().full_name())
}

#[test]
fn protobuf_of_the_last_release_is_still_spoken() {
    let new = compile(&source::files("proto"));
    let release = Release::last();
    let changes = compare(&compile(&files(&release.path("proto"))), &new);
    let (unused, breaking): (Vec<_>, Vec<_>) =
        changes.into_iter().partition(|change| UNUSED_BY_LAST_RELEASE.contains(&change.name.as_str()));
    assert_none(&release.commit, &breaking);
    assert_eq!(
        unused.len(),
        UNUSED_BY_LAST_RELEASE.len(),
        "remove the other names from the list: {unused:?}"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "
        service Api { rpc Submit(stream Job) returns (Job); rpc Cancel(Job) returns (Job); }
        message Job { reserved 9; uint64 id = 1; optional string name = 2; repeated string tags = 3; bytes spec = 4; }
        enum State { HELD = 0; }
    ";

    fn pool(text: &str) -> DescriptorPool {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join("api.proto");
        std::fs::write(&file, format!("syntax = \"proto3\";\npackage p;\n{text}"))
            .expect("write a protobuf file");
        compile(&[file])
    }

    /// `NAME: CHANGE` of each breaking change when `from` is replaced by `to`.
    fn after(from: &str, to: &str) -> Vec<String> {
        assert!(OLD.contains(from), "{from}");
        let changes = compare(&pool(OLD), &pool(&OLD.replace(from, to)));
        changes.iter().map(|change| format!("{}: {}", change.name, change.change)).collect()
    }

    #[test]
    fn protobuf_additions_are_compatible() {
        assert_eq!(after("bytes spec = 4;", "bytes spec = 4; string more = 5;"), Vec::<String>::new());
        assert_eq!(after("uint64 id = 1;", "optional uint64 id = 1;"), Vec::<String>::new());
        assert_eq!(after("HELD = 0;", "HELD = 0; RUNNING = 1;"), Vec::<String>::new());
    }

    #[test]
    fn protobuf_field_that_changed_is_reported() {
        for (from, to, change) in [
            ("bytes spec = 4;", "", "p.Job.spec: field 4 is missing"),
            ("bytes spec = 4;", "bytes job = 4;", "p.Job.spec: field 4 is called job now"),
            ("bytes spec = 4;", "string spec = 4;", "p.Job.spec: the type is string now, and was bytes"),
            ("repeated string", "string", "p.Job.tags: the type is string now, and was repeated string"),
            ("optional ", "", "p.Job.name: an absent value can no longer be told from the default"),
            (
                "reserved 9;",
                "string more = 9;",
                "p.Job.more: number 9 belonged to a field of an earlier version",
            ),
            ("HELD", "WAITING", "p.HELD: the enum value is missing"),
        ] {
            assert_eq!(after(from, to), [change], "{from} to {to}");
        }
    }

    #[test]
    fn protobuf_method_that_changed_is_reported() {
        assert_eq!(after("rpc Cancel(Job) returns (Job);", ""), ["p.Api.Cancel: the method is missing"]);
        assert_eq!(
            after("Submit(stream Job)", "Submit(Job)"),
            ["p.Api.Submit: (p.Job) returns (p.Job) now, and was (stream p.Job) returns (p.Job)"]
        );
    }
}
