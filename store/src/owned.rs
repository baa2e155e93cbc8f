//! The calls of a store that concern its owner: which cluster may use it, and who marks it.

use crate::calls::Operation;
use crate::limits::{CALL_WITHIN, OWNER_KNOWN_FOR, UNUSED_AFTER};
use crate::local::blocking;
use crate::marker::{MARKER, Marker, Owner, PROBES, USED, text};
use crate::open::Backend;
use crate::store::not_put;
use crate::{Store, StoreError};
use bytes::Bytes;
use object_store::ObjectStoreExt;
use std::time::Duration;

impl Store {
    /// Reads the marker.
    ///
    /// # Errors
    /// An error of the store, among them a directory that is missing.
    pub async fn marker(&self) -> Result<Marker, StoreError> {
        self.marker_for(MARKER).await
    }

    /// Whether this daemon has seen a marker in its store, now or before its last start.
    #[must_use]
    pub fn is_marked(&self) -> bool {
        self.0.owner.as_ref().is_some_and(Owner::has_seen)
    }

    /// Creates the directory of a new store. Refuses the store of another cluster.
    ///
    /// # Errors
    /// [`StoreError::Unusable`], [`StoreError::Foreign`], or another error of the store.
    pub async fn create(&self) -> Result<(), StoreError> {
        let store = self.clone();
        blocking(move |_| match &store.0.backend {
            Backend::Local(local) => local.create(),
            Backend::Cloud(_) => Ok(()),
        })
        .await?;
        self.admit(MARKER).await.map_err(|source| match source {
            source @ StoreError::Foreign { .. } => source,
            source => StoreError::Probe { url: self.0.url.clone(), source: Box::new(source) },
        })
    }

    /// Marks the store as that of this daemon's cluster, unless it is marked already. The caller knows
    /// that the cluster's data belongs there.
    ///
    /// # Errors
    /// [`StoreError::Foreign`] if the store belongs to another cluster, [`StoreError::InUse`] if the
    /// cluster that this one continues still uses it, or another error of the store.
    pub async fn claim(&self) -> Result<(), StoreError> {
        let Some(owner) = &self.0.owner else { return Ok(()) };
        let found = self.marker().await?;
        let own = Marker::Of(owner.cluster.clone());
        if found != own {
            match &found {
                Marker::Missing => {}
                Marker::Of(theirs) if owner.continues(theirs) => {
                    if !owner.may_take(&self.0.url) {
                        self.check_unused(theirs).await?;
                    }
                }
                _ => owner.check(MARKER, &found, &self.0.marker)?,
            }
            self.write_marker(&owner.cluster).await?;
            tracing::info!(url = self.0.url, cluster = owner.cluster, "marked the store as this cluster's");
        }
        // Another cluster may have marked it at the same moment.
        self.admit(MARKER).await
    }

    /// Gives a store without a marker one that names no cluster. The cluster that uses it first adds its
    /// ID.
    ///
    /// # Errors
    /// An error of the store.
    pub async fn mark_unnamed(&self) -> Result<(), StoreError> {
        match self.marker().await? {
            Marker::Missing => self.write_marker("").await,
            Marker::Unnamed | Marker::Of(_) => Ok(()),
        }
    }

    /// Takes over the store of the cluster from whose backup this one was restored. A store without a
    /// marker stays as it is, because its file system may not be mounted.
    ///
    /// # Errors
    /// As [`Store::claim`].
    pub async fn take_over(&self) -> Result<(), StoreError> {
        let continues = self.0.owner.as_ref().is_some_and(Owner::continues_another);
        if continues && self.marker().await? != Marker::Missing { self.claim().await } else { Ok(()) }
    }

    /// Checks that the store can be read and belongs to this daemon's cluster. A directory has no timeout
    /// here, because a call to a file system that hangs cannot be ended.
    ///
    /// # Errors
    /// An error of the store.
    pub async fn look(&self) -> Result<(), StoreError> {
        let found = match &self.0.backend {
            Backend::Local(local) => local.marker(MARKER).await?,
            Backend::Cloud(_) => self.marker().await?,
        };
        self.0.owner.as_ref().map_or(Ok(()), |owner| owner.check(MARKER, &found, &self.0.marker))
    }

    /// Notes that the cluster of this daemon uses the store now.
    ///
    /// # Errors
    /// An error of the store.
    pub async fn note_use(&self) -> Result<(), StoreError> {
        self.put_at(USED, Bytes::from_static(b"The cluster of this store renews this object.\n")).await
    }

    /// Checks that the store does not belong to the cluster `theirs`, or that this cluster has not used
    /// it for a while. Stores of version 0.1.0 do not say so and count as unused.
    ///
    /// # Errors
    /// [`StoreError::InUse`], or another error of the store.
    pub async fn check_unused(&self, theirs: &str) -> Result<(), StoreError> {
        if self.marker().await? != Marker::Of(theirs.to_owned()) {
            return Ok(());
        }
        match self.unused_for().await? {
            Some(ago) if ago < UNUSED_AFTER => Err(StoreError::InUse {
                marker: self.0.marker.clone(),
                theirs: theirs.to_owned(),
                ours: self.0.owner.as_ref().map(|owner| owner.cluster.clone()).unwrap_or_default(),
                ago,
            }),
            _ => Ok(()),
        }
    }

    /// Whether this store is certainly not `other`: a new object does not appear there. URLs do not tell,
    /// because of links, mounts and names of hosts.
    ///
    /// # Errors
    /// An error of one of the stores.
    pub async fn is_apart_from(&self, other: &Self) -> Result<bool, StoreError> {
        // It may not be mounted.
        if other.marker().await? == Marker::Missing {
            return Ok(false);
        }
        let key = format!("{PROBES}/{:016x}", rand::random::<u64>());
        self.put_at(&key, Bytes::new()).await?;
        let found = other.look_at(&key).await;
        self.delete([key]).await?;
        Ok(found?.is_none())
    }

    /// Time since a cluster has noted that it uses the store. `None` if none has.
    async fn unused_for(&self) -> Result<Option<Duration>, StoreError> {
        let store = self.unguarded()?;
        let Some(used) = store.look_at(USED).await? else { return Ok(None) };
        // A new object has the current time by the clock of the store. The clocks of the machines may
        // differ.
        let key = format!("{PROBES}/{:016x}", rand::random::<u64>());
        store.put_at(&key, Bytes::new()).await?;
        let now = store.look_at(&key).await?;
        store.delete([key]).await?;
        let ago = now.and_then(|now| now.modified.duration_since(used.modified).ok());
        Ok(Some(ago.unwrap_or_default()))
    }

    async fn write_marker(&self, cluster: &str) -> Result<(), StoreError> {
        match &self.0.backend {
            Backend::Local(local) => local.mark(cluster).await,
            Backend::Cloud(client) => {
                let bytes = text(cluster).into_bytes();
                self.call(Operation::Write, MARKER, CALL_WITHIN, async {
                    let put = client.objects.put(&self.path(MARKER), bytes.into()).await;
                    put.map(drop).map_err(not_put(MARKER))
                })
                .await
            }
        }
    }

    /// Checks that the store still belongs to the cluster of this daemon. Callers that only refer to existing
    /// objects check it themselves; writes do so in any case.
    ///
    /// # Errors
    /// [`StoreError::Foreign`], or another error of the store.
    pub async fn check_owner(&self) -> Result<(), StoreError> {
        self.admit(MARKER).await
    }

    /// Checks that the store belongs to the daemon's cluster. The file system of a directory may have
    /// been unmounted, or another one mounted, so its marker is read each time. That of a bucket is read
    /// once a minute, because a restored cluster may have taken over the store.
    pub(crate) async fn admit(&self, key: &str) -> Result<(), StoreError> {
        let is_bucket = matches!(self.0.backend, Backend::Cloud(_));
        let Some(owner) = &self.0.owner else {
            return if is_bucket { Ok(()) } else { self.marker_for(key).await.map(drop) };
        };
        let confirmed = owner.confirmed_ago().filter(|_| is_bucket);
        if confirmed.is_some_and(|ago| ago < OWNER_KNOWN_FOR) {
            return Ok(());
        }
        let found = self.marker_for(key).await?;
        // A bucket cannot be unmounted. A lifecycle rule has deleted the marker, and the leader adds it
        // again.
        if confirmed.is_some() && found == Marker::Missing {
            return Ok(());
        }
        let checked = owner.check(key, &found, &self.0.marker);
        if let Err(error) = &checked {
            self.calls().failed(error);
        }
        checked
    }

    /// Reads the marker for an operation on `key`, which errors name.
    async fn marker_for(&self, key: &str) -> Result<Marker, StoreError> {
        self.call(Operation::Look, key, CALL_WITHIN, async {
            let client = match &self.0.backend {
                Backend::Local(local) => return local.marker(key).await,
                Backend::Cloud(client) => client,
            };
            let read = async {
                let got = client.objects.get(&self.path(MARKER)).await?;
                got.bytes().await
            };
            match read.await.map_err(|error| StoreError::of(MARKER, &error)) {
                Ok(bytes) => Ok(Marker::parse(&bytes)),
                Err(StoreError::Missing { .. }) => Ok(Marker::Missing),
                Err(error) => Err(error),
            }
        })
        .await
    }
}
