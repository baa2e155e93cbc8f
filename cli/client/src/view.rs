//! Shared code of the verbs that print one read view, such as a list or the state of the cluster.

use crate::failure::{DONE, Done};
use crate::global::Global;
use crate::output::{self, OutputArgs};
use crate::pages::{self, List, Trust};
use crate::{Api, Client};
use muster_proto::api::Document;
use serde::de::DeserializeOwned;
use tonic::{Response, Status};

/// Fetches a document and prints it: as received for `--output json`, else as formatted by `text`.
///
/// # Errors
/// As for [`Client::document`].
pub async fn print<T: DeserializeOwned>(
    global: &Global,
    output: OutputArgs,
    ask: impl AsyncFnMut(&mut Api) -> Result<Response<Document>, Status>,
    text: impl FnOnce(&T) -> String,
) -> Done {
    let (json, value) = Client::new(global)?.document::<T>(ask).await?;
    show(output, &json, &value, text)
}

/// As [`print()`], for a list of any length.
///
/// # Errors
/// As for [`Client::document`].
pub async fn print_list<T: DeserializeOwned>(
    global: &Global,
    output: OutputArgs,
    list: List,
    text: impl FnOnce(&T) -> String,
) -> Done {
    let (json, value) = pages::fetch::<T>(&mut Client::new(global)?, list, Trust::MayBeStale).await?;
    show(output, &json, &value, text)
}

fn show<T>(output: OutputArgs, json: &str, value: &T, text: impl FnOnce(&T) -> String) -> Done {
    if output.is_json() {
        output::document(json)?;
    } else {
        output::data(&text(value))?;
    }
    Ok(DONE)
}
