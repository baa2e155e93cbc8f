//! The images of apptainer, which are files.
//!
//! Apptainer tells no digest, so the worker asks the registry what a tag means. Each version has a file, and the name
//! of the tag is a link to the last one. That runs if the registry gives no answer.

use super::refresh::MANIFEST_WITHIN;
use super::{
    Asker, Container, Engine, Images, NO_PULL, Pull, Runtime, Version, full_name, not_here, pin_key,
    pull_patiently, registry, wall_ms, wanted,
};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::{CauseKind, Unstarted};
use muster_portable::registry::digest_of;
use std::io;
use std::path::{Path, PathBuf};

impl Images {
    /// The file of an image for an attempt of this job.
    pub(super) async fn file(
        &self,
        engine: &Engine,
        container: &Container,
        job: u64,
        asker: Asker<'_>,
    ) -> Result<PathBuf, Outcome> {
        let image = &container.image;
        if container.is_file() {
            return Ok(image.into());
        }
        let name = full_name(image);
        let is_resolved =
            container.looks_for_newer() && !image.contains('@') && registry(image) != "localhost";
        let version =
            if is_resolved { self.version_of_job(image, job, asker).await? } else { Version::default() };
        let Some(fixed) = wanted(image, Some(&version)) else {
            return Ok(self.file_of_name(engine, container, &name, asker).await?);
        };
        let file = self.file_of_name(engine, container, &fixed, asker).await?;
        let (own, public) = self.places(&name, asker);
        let tag = if file.starts_with(self.private.dir()) { own } else { public };
        let turn = self.turns.lock().entry(name).or_default().clone();
        let _turn = turn.lock().await;
        link(&tag, &file).map_err(|error| unkept(image, &error))?;
        Ok(file)
    }

    /// The version on which the first attempt of the job has decided. It has no digest if the registry gave none.
    async fn version_of_job(&self, image: &str, job: u64, asker: Asker<'_>) -> Result<Version, Outcome> {
        let name = (Runtime::Apptainer, image.to_owned());
        let known = self.known.lock().get(&name).cloned();
        if let Some((_, version)) = known.filter(|(last, _)| *last == job) {
            return Ok(version);
        }
        let key = pin_key(job, Runtime::Apptainer, image);
        let version = match self.pin(&key).await? {
            Some(version) => version,
            None => self.decide(&key, &self.ask_registry(image, job, asker).await).await?,
        };
        self.known.lock().insert(name, (job, version.clone()));
        Ok(version)
    }

    async fn ask_registry(&self, image: &str, job: u64, asker: Asker<'_>) -> Version {
        let name = full_name(image);
        let login = asker.login.and_then(|login| login.basic(image));
        let why = match tokio::time::timeout(MANIFEST_WITHIN, digest_of(&name, login.as_deref())).await {
            Ok(Ok(digest)) => return Version { id: digest.clone(), digests: vec![digest] },
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the registry does not answer".to_owned(),
        };
        if self.existing(&name, asker).is_some() {
            self.note_fallback(job, image, &why).await;
        }
        Version::default()
    }

    /// Where the file of a name is if only the asker's namespace may use it, and where if all may.
    fn places(&self, name: &str, asker: Asker<'_>) -> (PathBuf, PathBuf) {
        let own = blake3::hash(format!("{} {name}", asker.namespace).as_bytes()).to_hex();
        let public = blake3::hash(name.as_bytes()).to_hex();
        (self.private.dir().join(format!("{own}.sif")), self.files.join(format!("{}.sif", &public[..16])))
    }

    fn existing(&self, name: &str, asker: Asker<'_>) -> Option<PathBuf> {
        let (own, public) = self.places(name, asker);
        let file = [own, public].into_iter().find(|file| file.exists())?;
        Some(file.read_link().unwrap_or(file))
    }

    /// The file of a name with its registry, which is pulled if that is needed.
    async fn file_of_name(
        &self,
        engine: &Engine,
        container: &Container,
        name: &str,
        asker: Asker<'_>,
    ) -> Result<PathBuf, Unstarted> {
        let image = &container.image;
        let turn = self.turns.lock().entry(name.to_owned()).or_default().clone();
        let _turn = turn.lock().await;
        if container.pull != Pull::Always
            && let Some(file) = self.existing(name, asker)
        {
            return Ok(file);
        }
        if container.pull == Pull::Never {
            return Err(not_here(image, None, NO_PULL));
        }
        let (own, public) = self.places(name, asker);
        let file = if asker.login.is_some() || own.exists() { own } else { public };
        // Running containers keep the file that is replaced.
        let new = file.with_extension("new");
        pull_patiently(engine, image, name, Some(&new), asker.login, &self.pulls.begin(image))
            .await
            .map_err(|(_, why)| why)?;
        std::fs::rename(&new, &file).map_err(|error| unkept(image, &error))?;
        let bytes = std::fs::metadata(&file).map_or(0, |file| file.len());
        self.pulled.add(engine.runtime, &file.display().to_string(), bytes, wall_ms());
        Ok(file)
    }
}

/// Lets the name of a tag mean this file.
fn link(tag: &Path, file: &Path) -> io::Result<()> {
    if tag.read_link().is_ok_and(|to| to == file) {
        return Ok(());
    }
    let new = tag.with_extension("new");
    // It is left only after a crash.
    let _ = std::fs::remove_file(&new);
    std::os::unix::fs::symlink(file, &new)?;
    std::fs::rename(new, tag)
}

fn unkept(image: &str, error: &io::Error) -> Unstarted {
    CauseKind::Launch.because(format!("cannot store image \"{image}\": {error}")).by(error)
}
