//! `muster artifact alias`, `delete` and `keep`, and the options that all changes of collections have.

use clap::builder::NonEmptyStringValueParser;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output::plural::plural;
use muster_client::output::{self, OutputArgs};
use muster_client::{Api, Client, parse, request_id, user};
use muster_documents::ArtifactChangeDoc;
use muster_proto::api::{AliasArtifactRequest, DeleteArtifactRequest, Document, KeepArtifactsRequest};
use tonic::{Response, Status};

/// The options of each change.
#[derive(Debug, clap::Args)]
pub(super) struct ChangeArgs {
    /// Namespace of the collection [default: your only one, else `default`].
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub namespace: Option<String>,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    pub output: OutputArgs,
}

impl ChangeArgs {
    pub fn request_id(&self) -> String {
        request_id(self.request_id.as_deref())
    }

    /// Makes the change, and prints its document or `text`.
    pub async fn make(
        &self,
        client: &mut Client,
        ask: impl AsyncFnMut(&mut Api) -> Result<Response<Document>, Status>,
        text: impl FnOnce(&ArtifactChangeDoc) -> String,
    ) -> Done {
        let json = client.change(ask).await?.json;
        if self.output.is_json() {
            output::document(&json)?;
        } else {
            output::data(&text(&parse(&json)?))?;
        }
        Ok(DONE)
    }
}

/// Gives a version an alias, moves an alias, or removes it.
///
/// A version with an alias is never deleted by the limits of its collection. Jobs that are already submitted
/// keep the version that the alias meant then.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  muster artifact alias models/digits@3 prod\n  muster artifact alias --delete models/digits@prod"
)]
pub struct AliasArgs {
    /// The version, as in models/digits@3. With --delete, the alias, as in models/digits@prod.
    #[arg(value_name = "NAME")]
    name: String,
    /// The alias that the version gets.
    #[arg(value_name = "ALIAS", required_unless_present = "delete", conflicts_with = "delete")]
    alias: Option<String>,
    /// Removes the alias.
    #[arg(long)]
    delete: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

impl AliasArgs {
    /// # Errors
    /// The version or the alias does not exist, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let alias = self.alias.filter(|_| !self.delete);
        let alias = alias.map(|alias| alias.strip_prefix('@').unwrap_or(&alias).to_owned());
        let request = AliasArtifactRequest {
            request_id: self.change.request_id(),
            user: user(),
            name: self.name.clone(),
            namespace: self.change.namespace.clone(),
            alias: alias.clone(),
        };
        let text = |doc: &ArtifactChangeDoc| match (&alias, &doc.id) {
            (Some(alias), Some(id)) => format!("{}@{alias} is {id}", doc.collection),
            _ => format!("alias {} is removed{}", self.name, also_deleted(doc)),
        };
        let ask = async |api: &mut Api| api.artifacts.alias(request.clone()).await;
        self.change.make(&mut Client::new(global)?, ask, text).await
    }
}

/// Deletes a version, or a whole collection.
///
/// A version that an unfinished job reads cannot be deleted. Its files leave the store with `store.keep` or
/// `muster store prune`, once nothing else needs them.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster artifact delete models/digits@3")]
pub struct DeleteArgs {
    /// A version without an alias, by its number, as in models/digits@3. With --all, a collection.
    #[arg(value_name = "NAME")]
    name: String,
    /// Deletes all versions and aliases of the collection.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

impl DeleteArgs {
    /// # Errors
    /// The version does not exist or is needed, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request = DeleteArtifactRequest {
            request_id: self.change.request_id(),
            user: user(),
            name: self.name,
            namespace: self.change.namespace.clone(),
            all: self.all,
        };
        let text = |doc: &ArtifactChangeDoc| {
            format!("deleted {} of {}", plural(doc.deleted, "version"), doc.collection)
        };
        let ask = async |api: &mut Api| api.artifacts.delete(request.clone()).await;
        self.change.make(&mut Client::new(global)?, ask, text).await
    }
}

/// Limits a collection: its oldest versions are deleted, now and from now on.
///
/// The newest version, versions with an alias, and versions that unfinished jobs read always stay. The
/// limits replace the earlier ones.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster artifact keep models/digits --versions 10 --size 50GiB")]
pub struct KeepArgs {
    /// The collection.
    #[arg(value_name = "COLLECTION")]
    name: String,
    /// Maximum number of versions.
    #[arg(long, value_name = "N")]
    versions: Option<u64>,
    /// Maximum total size of the versions, such as 50GiB.
    #[arg(long, value_name = "SIZE")]
    size: Option<String>,
    /// Maximum age of a version, such as 90d.
    #[arg(long, value_name = "DURATION")]
    age: Option<String>,
    /// Removes the limits, so that all versions stay.
    #[arg(long, conflicts_with_all = ["versions", "size", "age"])]
    all: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

impl KeepArgs {
    /// # Errors
    /// A limit is invalid, the collection does not exist, or no coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        if !self.all && self.versions.is_none() && self.size.is_none() && self.age.is_none() {
            let hint = "give --versions, --size or --age, or --all for no limits; `muster artifact show` prints \
                the current ones";
            return Err(Failure::usage("no limit is given").hint(hint));
        }
        let request = KeepArtifactsRequest {
            request_id: self.change.request_id(),
            user: user(),
            name: self.name,
            namespace: self.change.namespace.clone(),
            versions: self.versions,
            size: self.size,
            age: self.age,
        };
        let what = if self.all { "keeps all versions" } else { "has new limits" };
        let text = |doc: &ArtifactChangeDoc| format!("{} {what}{}", doc.collection, also_deleted(doc));
        let ask = async |api: &mut Api| api.artifacts.keep(request.clone()).await;
        self.change.make(&mut Client::new(global)?, ask, text).await
    }
}

fn also_deleted(doc: &ArtifactChangeDoc) -> String {
    if doc.deleted == 0 { String::new() } else { format!("; deleted {}", plural(doc.deleted, "version")) }
}
