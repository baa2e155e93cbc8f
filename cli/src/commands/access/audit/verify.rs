//! `muster audit verify`: checks the chain of hashes on every member, and each line of an earlier export.

use super::exported::{Export, Proof};
use super::filter::page;
use crate::commands::cluster::status;
use futures::future::join_all;
use muster_client::Client;
use muster_client::failure::{DONE, Done, Failure, REFUSED};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_documents::AuditVerifiedDoc;
use muster_model::sort::Order;
use muster_proto::api::{ListAuditRequest, VerifyAuditRequest};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

/// Maximum number of signed entries in a request, which has a limited size.
const HEADS_MAX: usize = 100;

/// Verifies the audit log on every member of the cluster. The exit code is 1 if an entry is missing or
/// was changed.
///
/// With --export, it also checks each line of the file: the chain of hashes up to the signature, and each
/// entry against the log. Entries that the log no longer has follow from the signature.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster audit verify\n  muster audit verify --export audit.jsonl")]
pub struct Args {
    /// Output of an earlier `muster audit export`, which the log must still contain.
    #[arg(long, value_name = "FILE")]
    export: Option<PathBuf>,
    /// The export has a filter, such as --user, so entries may be missing in it.
    #[arg(long, requires = "export")]
    filtered: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// The result for an export.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct Compared {
    /// Number of entries in the file, with the first and the last one.
    entries: usize,
    first: u64,
    last: u64,
    /// Number of entries that the log no longer has, because they are too old.
    removed: usize,
    /// Entries without a fault whose text cannot be checked any more.
    unproven: Vec<u64>,
    fault: Option<String>,
}

impl Args {
    /// # Errors
    /// The export has no signature of this cluster, the caller is no admin, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let export = self.export.as_deref().map(read).transpose()?;
        let signed = export.as_ref().map(|(export, _)| export.signed.as_slice()).unwrap_or_default();
        let mut first = Client::new(global)?;
        // The newest signatures come last, and all members compare them.
        let (older, newest) = signed.split_at(signed.len().saturating_sub(HEADS_MAX));
        for heads in older.chunks(HEADS_MAX) {
            ask(&mut first, heads).await?;
        }
        let own = ask(&mut first, newest).await?;
        let mut found = others(&mut first, own.member, newest).await?;
        found.push(own.clone());
        found.order_by_key(|doc| doc.member);
        let compared = match &export {
            Some((export, fault)) => {
                Some(match fault.clone().or_else(|| export.check(self.filtered).err()) {
                    Some(fault) => Compared { fault: Some(fault), ..Compared::of(export) },
                    None => compare(&mut first, export, &own).await?,
                })
            }
            None => None,
        };
        if self.output.is_json() {
            output::document(&json!({ "members": found, "export": compared }).to_string())?;
        } else {
            let of_export = self.export.iter().zip(&compared).map(|(file, compared)| compared.line(file));
            output::data(&found.iter().map(line).chain(of_export).collect::<String>())?;
        }
        let is_whole = found.iter().all(|doc| doc.fault.is_none());
        if !is_whole {
            output::talk(
                "hint: replace the member with its data directory: muster cluster add ADDRESS --replace ID; if \
                 all members have the fault, compare with an earlier export or backup",
            );
        }
        let fault = compared.and_then(|compared| compared.fault);
        if let Some(fault) = &fault {
            let has_gap = fault.ends_with("missing") && !self.filtered;
            let filtered = if has_gap { "; if it was made with a filter, add --filtered" } else { "" };
            output::talk(&format!("hint: the file is not as it was exported, so use another copy{filtered}"));
        }
        Ok(if is_whole && fault.is_none() { DONE } else { REFUSED })
    }
}

/// Reads an export, and the fault of its lines.
///
/// # Errors
/// The file cannot be read, or has no signature.
fn read(file: &Path) -> Result<(Export, Option<String>), Failure> {
    let text = std::fs::read_to_string(file).map_err(|error| Failure::io("read", file, &error))?;
    let (export, fault) = match Export::read(&text) {
        Ok(export) => (export, None),
        Err(fault) => (Export::default(), Some(fault)),
    };
    if fault.is_none() && export.signed.is_empty() {
        let message = format!("{} has no signed entry", file.display());
        return Err(Failure::new("INVALID", message).hint(
            "the last line of an export is one, unless the cluster has no CA; `muster cluster secure` creates it",
        ));
    }
    Ok((export, fault))
}

/// Verifies the logs of all members but the one with the ID `asked`, also of those that are not in the
/// context.
async fn others(client: &mut Client, asked: u64, heads: &[String]) -> Result<Vec<AuditVerifiedDoc>, Failure> {
    let (_, cluster) = status::ask(client).await?;
    let others = cluster.members.iter().filter(|member| member.id != asked);
    let clients = others.map(|member| (member, client.only(&member.address)));
    let answers =
        join_all(clients.map(|(member, mut other)| async move { (member, ask(&mut other, heads).await) }));
    let mut found = Vec::new();
    for (member, answer) in answers.await {
        match answer {
            // Another member can have the address now.
            Ok(doc) if doc.member == member.id => found.push(doc),
            Ok(doc) => output::talk(&format!(
                "warning: member {} was not checked: member {} answers at {}",
                member.id, doc.member, member.address
            )),
            Err(failure) => {
                output::talk(&format!("warning: member {} was not checked: {}", member.id, failure.message))
            }
        }
    }
    Ok(found)
}

/// Compares each entry of a checked export with the log. `log`: the first and the last entry of it.
///
/// # Errors
/// No coordinator is reachable.
async fn compare(client: &mut Client, export: &Export, log: &AuditVerifiedDoc) -> Result<Compared, Failure> {
    let compared = Compared::of(export);
    let faulty = |fault: String| Ok(Compared { fault: Some(fault), ..Compared::of(export) });
    let Some(range) = export.range() else { return Ok(compared) };
    if *range.end() > log.last {
        return faulty(format!(
            "the log ends with entry {}, so it never had entry {}",
            log.last,
            range.end()
        ));
    }
    let mut left: BTreeMap<u64, _> = export.entries().map(|entry| (entry.number, entry)).collect();
    // 1. Entries that the log has are equal.
    let mut request =
        ListAuditRequest { after: Some(log.first.max(*range.start()) - 1), ..ListAuditRequest::default() };
    loop {
        let (_, doc) = page(client, &request).await?;
        for entry in &doc.entries {
            if left.remove(&entry.number).is_some_and(|exported| exported != entry) {
                return faulty(format!("entry {} is not that of the log", entry.number));
            }
        }
        if doc.read >= *range.end() || Some(doc.read) == request.after {
            break;
        }
        request.after = Some(doc.read);
    }
    // 2. Old entries, which were removed, follow from a signature.
    let (proofs, mut unproven) = (export.proofs(), Vec::new());
    for number in left.keys() {
        match proofs.get(number) {
            Some(Proof::Whole) => {}
            Some(Proof::Hash) => unproven.push(*number),
            Some(Proof::Nothing) | None => {
                return faulty(format!(
                    "entry {number} was removed from the log, and no signature in the file covers it"
                ));
            }
        }
    }
    Ok(Compared { removed: left.len(), unproven, ..compared })
}

impl Compared {
    fn of(export: &Export) -> Self {
        let (first, last) = export.range().map_or((0, 0), RangeInclusive::into_inner);
        Self { entries: export.entries().count(), first, last, ..Self::default() }
    }

    fn line(&self, file: &Path) -> String {
        let Self { entries, first, last, removed, unproven, fault } = self;
        let file = file.display();
        if let Some(fault) = fault {
            return format!("{file}: {fault}\n");
        }
        if *entries == 0 {
            return format!("{file}: no entries\n");
        }
        let mut line = format!("{file}: entries {first} to {last} are unchanged");
        if *removed > 0 {
            line += &format!("; the log no longer has {removed} of them, which follow from the signature");
        }
        for number in unproven {
            line += &format!(
                "; the text of entry {number} was not checked, because the one before it is missing"
            );
        }
        line + "\n"
    }
}

/// Verifies the log of one member. `heads`: signed entries of an export.
///
/// # Errors
/// A signature is not that of this cluster, the caller is no admin, or no coordinator is reachable.
pub async fn ask(client: &mut Client, heads: &[String]) -> Result<AuditVerifiedDoc, Failure> {
    let request = VerifyAuditRequest { heads: heads.to_vec() };
    let ask = async |api: &mut muster_client::Api| api.access.verify_audit(request.clone()).await;
    Ok(client.document::<AuditVerifiedDoc>(ask).await?.1)
}

fn line(doc: &AuditVerifiedDoc) -> String {
    let AuditVerifiedDoc { member, first, last, hash, fault, compared, .. } = doc;
    let signed = match compared {
        0 => String::new(),
        1 => ", as 1 earlier signature states".to_owned(),
        count => format!(", as {count} earlier signatures state"),
    };
    match fault {
        Some(fault) => format!("member {member}: {fault}\n"),
        None if *last == 0 => format!("member {member}: no entries\n"),
        None => format!(
            "member {member}: entries {first} to {last} are unchanged{signed}, hash {}\n",
            &hash[..hash.len().min(16)]
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audit_verification_names_the_fault_of_each_member() {
        let hash = "5a".repeat(32);
        let doc = AuditVerifiedDoc { member: 2, first: 1, last: 9, hash, ..AuditVerifiedDoc::default() };
        assert_eq!(line(&doc), "member 2: entries 1 to 9 are unchanged, hash 5a5a5a5a5a5a5a5a\n");
        let compared = line(&AuditVerifiedDoc { compared: 2, ..doc.clone() });
        assert!(compared.contains("are unchanged, as 2 earlier signatures state, hash 5a"), "{compared}");
        let fault = Some("entry 7 was changed".to_owned());
        assert_eq!(line(&AuditVerifiedDoc { fault, ..doc }), "member 2: entry 7 was changed\n");
    }

    #[test]
    fn audit_export_result_states_what_was_not_compared() {
        let file = Path::new("a.jsonl");
        let compared = Compared { entries: 5, first: 3, last: 7, ..Compared::default() };
        assert_eq!(compared.line(file), "a.jsonl: entries 3 to 7 are unchanged\n");
        let old = Compared { removed: 2, unproven: vec![3], ..compared };
        let line = old.line(file);
        assert!(
            line.contains("; the log no longer has 2 of them") && line.contains("entry 3 was not"),
            "{line}"
        );
        let forged = Compared { fault: Some("entry 4 is missing".to_owned()), ..old };
        assert_eq!(forged.line(file), "a.jsonl: entry 4 is missing\n");
    }
}
