//! `muster job delete`, `muster schedule pause` and `muster schedule resume`.

use super::Named;
use super::put::parsed;
use muster_client::failure::{DONE, Done};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, request_id, user};
use muster_documents::DefinitionChangedDoc;
use muster_model::values::rfc3339::parse_rfc3339;
use muster_proto::api::ChangeDefinitionRequest;
use std::time::UNIX_EPOCH;

#[derive(Debug, Clone, Copy)]
pub(super) enum Change {
    Delete,
    Pause,
    Resume,
}

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    named: Named,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    pub(super) async fn run(self, global: &Global, change: Change) -> Done {
        let ((name, namespace), request_id) = (self.named.fields(), request_id(self.request_id.as_deref()));
        let request = ChangeDefinitionRequest { request_id, user: user(), name, namespace };
        let mut client = Client::new(global)?;
        let answer = client.change(async |api| match change {
            Change::Delete => api.definitions.delete(request.clone()).await,
            Change::Pause => api.definitions.pause(request.clone()).await,
            Change::Resume => api.definitions.resume(request.clone()).await,
        });
        let json = answer.await?.json;
        if self.output.is_json() {
            output::document(&json)?;
        }
        let DefinitionChangedDoc { definition: doc, changed } = parsed(&json)?;
        let now = UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as i64);
        let next = doc.next.map(|next| next_text(&next, now)).unwrap_or_default();
        let done = match (change, changed) {
            (Change::Delete, _) => deleted_text(doc.waiting, doc.running),
            (Change::Pause, true) => "paused".to_owned(),
            (Change::Pause, false) => "already paused".to_owned(),
            (Change::Resume, true) => format!("resumed{next}"),
            (Change::Resume, false) => format!("not paused{next}"),
        };
        output::talk(&format!("{}: {done}", doc.name));
        Ok(DONE)
    }
}

fn next_text(next: &str, now: i64) -> String {
    if parse_rfc3339(next).is_ok_and(|next| next < now) {
        format!("; it catches up on the dates since {next}")
    } else {
        format!("; it runs next at {next}")
    }
}

fn deleted_text(waiting: u64, running: u64) -> String {
    let dropped = match waiting {
        0 => String::new(),
        1 => "; dropped 1 waiting run".to_owned(),
        _ => format!("; dropped {waiting} waiting runs"),
    };
    let jobs = if running > 0 { "; its jobs continue" } else { "" };
    format!("deleted{dropped}{jobs}")
}

#[cfg(test)]
mod tests {
    use super::{deleted_text, next_text};

    #[test]
    fn resume_names_no_past_date_as_the_next_one() {
        assert!(next_text("1970-01-01T00:00:01Z", 0).contains("runs next at"));
        assert!(next_text("1970-01-01T00:00:01Z", 2_000).contains("catches up"));
    }

    #[test]
    fn delete_tells_of_the_runs_that_it_drops() {
        assert_eq!(deleted_text(0, 0), "deleted");
        assert_eq!(deleted_text(2, 1), "deleted; dropped 2 waiting runs; its jobs continue");
    }
}
