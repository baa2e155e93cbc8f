//! Changes of collections by users: uploads, aliases, deletions and limits.

use super::{Named, namespace};
use crate::service::Service;
use muster_documents::ArtifactChangeDoc;
use muster_model::artifacts::artifact_fault::ArtifactFault;
use muster_model::artifacts::artifact_name::{ArtifactName, Selector, publication};
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::catalog::{CatalogChange, CollectionId, Retention};
use muster_model::command::{Command, Request};
use muster_model::reply::Reply;
use muster_model::values::duration::Millis;
use muster_model::values::size::Size;
use muster_node::error::ApiError;

/// The limits of a collection as users write them.
#[derive(Debug, Clone, Default)]
pub struct Limits {
    pub versions: Option<u64>,
    pub size: Option<String>,
    pub age: Option<String>,
}

impl Limits {
    fn retention(&self) -> Result<Retention, ApiError> {
        let bad = ApiError::BadRequest;
        let bytes =
            self.size.as_deref().map(Size::parse).transpose().map_err(|e| bad(format!("size: {e}")))?;
        let age = self.age.as_deref().map(Millis::parse).transpose().map_err(|e| bad(format!("age: {e}")))?;
        let keep = Retention { versions: self.versions, bytes: bytes.map(|b| b.0), age_ms: age.map(|a| a.0) };
        if [keep.versions, keep.bytes, keep.age_ms].contains(&Some(0)) {
            let hint = "leave the limit out for no limit; `muster artifact delete` deletes versions";
            return Err(ArtifactFault::invalid("a limit of a collection must be above 0", hint).into());
        }
        Ok(keep)
    }
}

impl Named {
    /// The collection and the alias of an upload, if the caller may publish there.
    ///
    /// # Errors
    /// The name is invalid, or the caller lacks the role.
    pub fn publication(&self) -> Result<(CollectionId, Option<String>), ApiError> {
        let (name, alias) = publication(&self.name)?;
        Ok((CollectionId::new(&namespace(self.namespace.as_deref())?, name), alias.map(str::to_owned)))
    }

    fn in_collection(&self) -> Result<(CollectionId, Option<Selector>), ApiError> {
        let ArtifactName::Version { collection, selector } = ArtifactName::parse(&self.name)? else {
            let hint = "publish it first: with `publish` in the job file, or with `muster artifact put`";
            return Err(ArtifactFault::invalid(format!("{} is not in a collection", self.name), hint).into());
        };
        Ok((CollectionId { namespace: namespace(self.namespace.as_deref())?, name: collection }, selector))
    }
}

impl Service {
    /// `muster artifact put`, after the upload of the files.
    ///
    /// # Errors
    /// The name is invalid, the store lacks files, the catalog is full, or there is no leader.
    pub async fn put_artifact(
        &self,
        request: Request,
        named: &Named,
        manifest: BlobId,
    ) -> Result<ArtifactChangeDoc, ApiError> {
        let (id, alias) = named.publication()?;
        self.store.check_owner().await?;
        if !self.has_workdir(manifest).await? {
            let hint = "repeat the upload; missing files are sent again";
            return Err(ArtifactFault::invalid("the store lacks files of the artifact", hint).into());
        }
        let size = self.tree(manifest).await?.size();
        self.change_catalog(request, id, CatalogChange::Put { manifest, size, alias }).await
    }

    /// `muster artifact alias`. Without `alias`, removes the one in the name.
    ///
    /// # Errors
    /// The version or the alias does not exist, or there is no leader.
    pub async fn alias_artifact(
        &self,
        request: Request,
        named: &Named,
        alias: Option<String>,
    ) -> Result<ArtifactChangeDoc, ApiError> {
        let (id, selector) = named.in_collection()?;
        let change = match (alias, selector) {
            (Some(alias), to) => CatalogChange::SetAlias { alias, to: to.unwrap_or(Selector::Latest) },
            (None, Some(Selector::Alias(alias))) => CatalogChange::RemoveAlias { alias },
            (None, _) => {
                let message = format!("{} has no alias that can be removed", named.name);
                return Err(ArtifactFault::invalid(message, format!("write {}@ALIAS", id.name)).into());
            }
        };
        self.change_catalog(request, id, change).await
    }

    /// `muster artifact delete`. A version needs its number, because an alias may have moved.
    ///
    /// # Errors
    /// The version does not exist or is needed, or there is no leader.
    pub async fn delete_artifact(
        &self,
        request: Request,
        named: &Named,
        all: bool,
    ) -> Result<ArtifactChangeDoc, ApiError> {
        let (id, selector) = named.in_collection()?;
        let change = match (selector, all) {
            (Some(Selector::Number(number)), false) => CatalogChange::DeleteVersion { number },
            (None, true) => CatalogChange::DeleteAll,
            _ => {
                let name = &id.name;
                let hint =
                    format!("write {name}@NUMBER for one version, or {name} with --all for all of them");
                return Err(ArtifactFault::invalid(format!("{} is ambiguous here", named.name), hint).into());
            }
        };
        self.change_catalog(request, id, change).await
    }

    /// `muster artifact keep`.
    ///
    /// # Errors
    /// A limit is invalid, the collection does not exist, or there is no leader.
    pub async fn keep_artifacts(
        &self,
        request: Request,
        named: &Named,
        limits: &Limits,
    ) -> Result<ArtifactChangeDoc, ApiError> {
        let (id, selector) = named.in_collection()?;
        if selector.is_some() {
            let hint = format!("write {}; an alias keeps a single version", id.name);
            return Err(ArtifactFault::invalid("limits belong to a whole collection", hint).into());
        }
        self.change_catalog(request, id, CatalogChange::Keep(limits.retention()?)).await
    }

    async fn change_catalog(
        &self,
        request: Request,
        id: CollectionId,
        change: CatalogChange,
    ) -> Result<ArtifactChangeDoc, ApiError> {
        let command = Command::ChangeCatalog { request, collection: id.clone(), change: Box::new(change) };
        let mut doc =
            ArtifactChangeDoc { namespace: id.namespace, collection: id.name, ..Default::default() };
        match self.forward.one(command).await? {
            Reply::ArtifactVersion { number, is_new } => {
                doc.id = Some(format!("{}@{number}", doc.collection));
                (doc.version, doc.is_new) = (Some(number), is_new);
            }
            Reply::Changed { indices } => doc.deleted = indices,
            _ => return Err(ApiError::Stopped("unexpected reply to a change of a collection".to_owned())),
        }
        Ok(doc)
    }
}
