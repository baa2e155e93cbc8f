//! The images of a worker's containers. An image is pulled once, however many attempts wait for it, and all
//! attempts of a job use the same version of it.
//!
//! The first attempt of a job writes which version its tag means to `logs/JOB/image-…` in the store, which
//! is pruned with the logs of the job. A name with a digest needs no such object.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use super::catalog::{Catalog, Stamp};
use super::detect::one_line;
use super::engine::{ANSWER_WITHIN, Engine, EngineError};
use super::login::{Login, registry};
use super::private::{Asker, Private};
use super::progress::Pulls;
use super::pulled::{Hold, Pulled, Retention};
use super::refusal::Refusal;
use super::removal::{self, is_missing};
use bytes::Bytes;
use muster_blobs::{BlobError, STORE_PATIENCE, Store, outage_reason, patiently};
use muster_host::clock::wall_ms;
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::cause_kind::Unstarted;
use muster_model::jobs::container::{Container, Pull, Runtime};
use muster_model::jobs::image_version::pin_key;
use muster_model::values::backoff::Backoff;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::process::Command;

#[path = "derived.rs"]
mod derived;
#[path = "files.rs"]
mod files;
#[path = "refresh.rs"]
mod refresh;

/// Timeout of a pull. The largest images have some 30 GB.
const PULL_WITHIN: Duration = Duration::from_secs(2 * 3_600);
/// Number of tries and first delay if a registry does not answer. The delay doubles.
const TRIES: u32 = 4;
const PAUSE: Duration = Duration::from_secs(2);
/// The file with the record of the pulled images.
const RECORD: &str = "pulled.json";
/// Why the worker does not pull an image that it lacks.
const NO_PULL: &str = "`pull: never` is set";
const NO_REGISTRY: &str = "no registry has that version";
/// Length of `sha256:` and the digits of an ID that `podman images` prints.
const SHORT_ID: usize = 19;

/// An image on this machine, and the engine that has it.
#[derive(Clone, Debug)]
pub struct Image {
    pub engine: Engine,
    pub container: Container,
    /// The ID of the image, or the path of its file.
    pub id: String,
    pub hold: Hold,
    /// The file with the seccomp profile of its container. `None` for that of the engine.
    pub seccomp: Option<std::path::PathBuf>,
}

/// A version of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Version {
    id: String,
    /// The digests under which registries have it. Empty for an image that was built here.
    digests: Vec<String>,
}

/// The images of a worker.
pub struct Images {
    engines: Vec<Engine>,
    store: Store,
    /// The directory with the images for apptainer, which are files.
    files: PathBuf,
    /// One attempt at a time pulls an image.
    turns: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
    /// One job at a time asks the registry what a tag means.
    questions: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<Option<refresh::Outage>>>>>,
    /// The last job that has used each name, and its version, so that its next attempt starts without a
    /// question. Another job asks again, because a build or a pull on this machine can move a tag.
    known: Mutex<BTreeMap<(Runtime, String), (u64, Version)>>,
    catalog: Catalog,
    /// The version that each name had in a state of the catalog. The engine is asked only in another state.
    inspected: Mutex<BTreeMap<String, (Stamp, Version)>>,
    pulls: Pulls,
    pulled: Pulled,
    private: Private,
    /// Attempts that wait for an image share it, and a removal has it alone. Which image an attempt waits
    /// for is known only afterwards.
    gate: tokio::sync::RwLock<()>,
}

impl fmt::Debug for Images {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Images").field("engines", &self.engines).finish_non_exhaustive()
    }
}

impl Images {
    #[must_use]
    pub fn new(engines: Vec<Engine>, store: Store, files: PathBuf) -> Self {
        let (pulled, gate) = (Pulled::open(files.join(RECORD)), tokio::sync::RwLock::new(()));
        let (turns, known, inspected) = (Mutex::default(), Mutex::default(), Mutex::default());
        let (catalog, pulls) = (Catalog::default(), Pulls::default());
        Self {
            private: Private::open(&files),
            engines,
            store,
            files,
            turns,
            questions: Mutex::default(),
            known,
            catalog,
            inspected,
            pulls,
            pulled,
            gate,
        }
    }

    /// Gets the image of an attempt of this job.
    ///
    /// # Errors
    /// Why the attempt does not start. It is not charged.
    pub async fn get(&self, container: Container, job: u64, asker: Asker<'_>) -> Result<Image, Outcome> {
        let engine = self.engine(&container).map_err(|why| CauseKind::Launch.because(why))?;
        let _gate = self.gate.read().await;
        if engine.runtime == Runtime::Apptainer {
            let file = Box::pin(self.file(&engine, &container, job, asker)).await?;
            return Ok(self.held(engine, container, file.display().to_string()));
        }
        let image = container.image.clone();
        // A digest always means the same version.
        let key = (!image.contains('@')).then(|| pin_key(job, engine.runtime, &image));
        let asks = container.pull == Pull::Always && key.is_some();
        let mut found = if asks { None } else { self.find(&engine, &image, job).await? };
        found = found.filter(|version| self.private.allows(&full_name(&image), &version.id, asker.namespace));
        // 1. The registry may have a newer version than this machine.
        if let (Some(key), Some(local)) = (&key, &found)
            && self.looks_for_newer(&engine, &container, local, job)
        {
            let question = refresh::Question { engine: &engine, container: &container, job, key, asker };
            if let Some(decided) = Box::pin(self.refresh(question, local)).await? {
                found = Some(decided);
            }
        }
        // 2. Without the image, the version of the other attempts of the job is pulled.
        if found.is_none() {
            let pin = match &key {
                Some(key) => self.pin(key).await?,
                None => None,
            };
            found = Some(self.pull(&engine, &container, pin.as_ref(), asker).await?);
        }
        let mut version = found.unwrap_or_default();
        // 3. The first attempt of the job decides on the version.
        if let Some(key) = &key {
            let pin = self.decide(key, &version).await?;
            if !version.is(&pin) {
                version = self.pull(&engine, &container, Some(&pin), asker).await?;
            }
        }
        self.known.lock().insert((engine.runtime, image), (job, version.clone()));
        Ok(self.held(engine, container, version.id))
    }

    /// Writes the progress of a pull of this image to `key` in the store, until the future is dropped.
    pub async fn report_pull(&self, image: &str, key: &str) -> Infallible {
        self.pulls.report(image, &self.store, key).await
    }

    /// The process that pulls the image now.
    pub fn puller(&self, image: &str) -> Option<u32> {
        self.pulls.pid(image)
    }

    fn held(&self, engine: Engine, container: Container, id: String) -> Image {
        let hold = self.pulled.hold(engine.runtime, &id);
        Image { engine, container, id, hold, seccomp: None }
    }

    /// Keeps an image as long as the directory of this attempt exists.
    pub fn assign(&self, image: &Image, attempt: &Path) {
        self.pulled.assign(image.engine.runtime, &image.id, attempt, wall_ms());
    }

    /// The image as the attempt in this directory opens it. Apptainer has the user of the task, so a private file
    /// gets a second name in that directory, which other jobs cannot enter.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn lend(&self, image: &Image, attempt: &Path) -> std::io::Result<Image> {
        // The path of a file is the user's own text.
        if image.container.is_file() || !Path::new(&image.id).starts_with(self.private.dir()) {
            return Ok(image.clone());
        }
        let link = attempt.join(muster_isolation::disk::IMAGE);
        let _ = std::fs::remove_file(&link);
        muster_host::views::hard_link(Path::new(&image.id), &link)?;
        Ok(Image { id: link.display().to_string(), ..image.clone() })
    }

    /// Removes the pulled images that are due, unless an attempt waits for an image. `now`: wall time, ms.
    pub async fn tidy(&self, retention: Retention, now: u64) {
        self.pulled.refresh(now);
        loop {
            let Ok(_gate) = self.gate.try_write() else { return };
            let Some((runtime, id)) = self.pulled.take_due(retention, now) else { return };
            let engine = self.engines.iter().find(|engine| engine.runtime.as_str() == runtime);
            let Some(engine) = engine else { continue };
            self.known.lock().retain(|_, (_, version)| version.id != id);
            match removal::remove(engine, &id).await {
                Ok(()) => {
                    tracing::info!(image = id.as_str(), "removed an unused image");
                    self.pulled.removed(&runtime, &id);
                    self.private.forget(&id);
                }
                Err(error) => tracing::warn!(image = id.as_str(), %error, "cannot remove an unused image"),
            }
        }
    }

    /// Forgets which images the engines have, because one of them could not start a container.
    pub fn forget(&self) {
        self.known.lock().clear();
        self.inspected.lock().clear();
    }

    /// The engines that keep containers until they are removed.
    pub(super) fn keepers(&self) -> Vec<Engine> {
        let is_keeper = |engine: &&Engine| engine.runtime != Runtime::Apptainer;
        self.engines.iter().filter(is_keeper).cloned().collect()
    }

    fn engine(&self, container: &Container) -> Result<Engine, String> {
        let wanted = container.runtime.or(container.is_file().then_some(Runtime::Apptainer));
        let fitting = self.engines.iter().find(|engine| wanted.is_none_or(|wanted| engine.runtime == wanted));
        fitting.cloned().ok_or_else(|| match wanted {
            Some(runtime) => format!("this worker cannot run containers with {}", runtime.as_str()),
            None => "this worker cannot run containers".to_owned(),
        })
    }

    /// The version that this machine has for a job. `None` if it has none.
    async fn find(&self, engine: &Engine, image: &str, job: u64) -> Result<Option<Version>, Unstarted> {
        let known = self.known.lock().get(&(engine.runtime, image.to_owned())).cloned();
        match known {
            Some((last, version)) if last == job => Ok(Some(version)),
            Some(_) => self.current(engine, image).await,
            // The first job does not wait until the catalog is located.
            None => inspect(engine, image).await,
        }
    }

    /// The version that a name means now.
    async fn current(&self, engine: &Engine, image: &str) -> Result<Option<Version>, Unstarted> {
        // The state is read first, so that a change during the call makes the next job ask again.
        let Some(stamp) = self.catalog.stamp(engine).await else { return inspect(engine, image).await };
        let inspected = self.inspected.lock().get(image).cloned();
        if let Some((_, version)) = inspected.filter(|(then, _)| *then == stamp) {
            return Ok(Some(version));
        }
        let found = inspect(engine, image).await?;
        if let Some(version) = &found {
            self.inspected.lock().insert(image.to_owned(), (stamp, version.clone()));
        }
        Ok(found)
    }

    async fn pull(
        &self,
        engine: &Engine,
        container: &Container,
        pin: Option<&Version>,
        asker: Asker<'_>,
    ) -> Result<Version, Outcome> {
        let name = wanted(&container.image, pin).unwrap_or_default();
        let is_allowed = |version: &Version| self.private.allows(&name, &version.id, asker.namespace);
        // The machine keeps the version of the job under its ID after the tag has moved.
        if let Some(pin) = pin
            && let Ok(Some(version)) = inspect(engine, &pin.id).await
            && version.is(pin)
            && is_allowed(&version)
        {
            return Ok(version);
        }
        let image = &container.image;
        let lacks = |why: &str| Outcome::Launch(not_here(image, pin, why));
        let wanted = wanted(image, pin).ok_or_else(|| lacks(NO_REGISTRY))?;
        let turn = self.turns.lock().entry(wanted.clone()).or_default().clone();
        let _turn = turn.lock().await;
        // Another attempt may have pulled it meanwhile.
        let is_fixed = pin.is_some() || image.contains('@');
        if (is_fixed || container.pull != Pull::Always)
            && let Some(version) = inspect(engine, &wanted).await?
            && is_allowed(&version)
        {
            return Ok(version);
        }
        if container.pull == Pull::Never {
            return Err(lacks(NO_PULL));
        }
        // The engine would ask a registry for an image with the name `sha256`.
        if image.starts_with("sha256:") && wanted == *image {
            return inspect(engine, image)
                .await
                .ok()
                .flatten()
                .filter(is_allowed)
                .ok_or_else(|| lacks("an ID cannot be pulled"));
        }
        let pid = self.pulls.begin(image);
        let pulling = async {
            pull_patiently(engine, image, &wanted, None, asker.login, &pid).await.map_err(
                |(refusal, reason)| {
                    // The registry may still have the tag, with another version.
                    let is_gone = pin.is_some() && refusal == Refusal::Unknown;
                    if is_gone { not_here(image, pin, NO_REGISTRY) } else { reason }
                },
            )
        };
        Ok(self.record_pull(engine, &wanted, asker, Box::pin(pulling)).await?)
    }

    /// Runs the pull of the name `wanted`, and records who may use its image, and whether the worker may remove it.
    async fn record_pull(
        &self,
        engine: &Engine,
        wanted: &str,
        asker: Asker<'_>,
        pulling: impl Future<Output = Result<(), Unstarted>>,
    ) -> Result<Version, Unstarted> {
        tracing::info!(image = wanted, engine = engine.runtime.as_str(), "pulling an image");
        let before = removal::list(engine).await;
        let was_reserved = self.private.is_reserved(wanted);
        if asker.login.is_some() && matches!(inspect(engine, wanted).await, Ok(None)) {
            self.private.reserve(wanted)?;
        }
        pulling.await.inspect_err(|_| {
            if !was_reserved {
                self.private.forget(wanted);
            }
        })?;
        let version = inspect(engine, wanted).await?;
        let version = version.ok_or_else(|| {
            CauseKind::Image.because(format!("image \"{wanted}\" disappeared after it was pulled"))
        })?;
        // The machine may have had the image already, also under another name.
        let was_here = before.map(|before| removal::is_listed(&before, &version.id));
        let closes = asker.login.is_some() && (was_reserved || was_here != Some(true));
        self.private.grant(&version.id, asker.namespace, closes)?;
        self.private.forget(wanted);
        if was_here == Some(false) {
            let bytes = removal::size(engine, &version.id).await;
            self.pulled.add(engine.runtime, &version.id, bytes, wall_ms());
        }
        Ok(version)
    }

    /// The version that the job uses. `None` if no attempt has decided on it.
    async fn pin(&self, key: &str) -> Result<Option<Version>, Outcome> {
        let read = || async {
            match self.store.get_at(key).await {
                Err(BlobError::Missing { .. }) => Ok(None),
                read => read.map(|text| Some(Version::read(&text))),
            }
        };
        patiently(STORE_PATIENCE, "the version of an image", read).await.map_err(|error| unstored(&error))
    }

    /// Lets the job use this version, unless an attempt has decided on another one. Returns the version
    /// of the job.
    async fn decide(&self, key: &str, version: &Version) -> Result<Version, Outcome> {
        let text = Bytes::from(version.write());
        let create = || self.store.create_at(key, text.clone());
        let text = patiently(STORE_PATIENCE, "the version of an image", create).await;
        text.map(|text| Version::read(&text)).map_err(|error| unstored(&error))
    }
}

/// The reason for an image that the worker lacks. `pin`: the version that the job uses.
fn not_here(image: &str, pin: Option<&Version>, why: &str) -> Unstarted {
    let Some(pin) = pin else {
        return CauseKind::Image.because(format!("image \"{image}\" is not on this worker, and {why}"));
    };
    let id: String = pin.id.chars().take(SHORT_ID).collect();
    CauseKind::Image.because(format!(
        "image \"{image}\" is not on this worker in the version that the job uses ({id}), and {why}; to use \
         another version, submit a new job"
    ))
}

fn unstored(error: &BlobError) -> Outcome {
    let reason = outage_reason(error);
    Outcome::Launch(reason.unwrap_or_else(|| {
        CauseKind::Launch.because(format!("cannot record the version of an image: {error}")).by(error)
    }))
}

impl Version {
    /// Whether both are the same. An image that was copied between machines keeps its ID, and one of a
    /// registry its digest.
    fn is(&self, other: &Self) -> bool {
        self.id == other.id || self.digests.iter().any(|digest| other.digests.contains(digest))
    }

    fn write(&self) -> String {
        std::iter::once(&self.id).chain(&self.digests).cloned().collect::<Vec<_>>().join("\n")
    }

    fn read(text: &[u8]) -> Self {
        let text = String::from_utf8_lossy(text);
        let mut lines = text.lines().map(str::to_owned);
        Self { id: lines.next().unwrap_or_default(), digests: lines.collect() }
    }

    /// The first image in the answer of `image inspect`, and its architecture.
    fn of(answer: &Value) -> Option<(Self, String)> {
        let image = answer.get(0)?;
        let text = |name: &str| image.get(name).and_then(Value::as_str).unwrap_or_default();
        let id = text("Id");
        let names = image.get("RepoDigests").and_then(Value::as_array).into_iter().flatten();
        // Podman also invents digests for images that were built on this machine.
        let is_local = |name: &&str| name.starts_with("localhost/");
        let names = names.filter_map(Value::as_str).filter(|name| !is_local(name));
        let digests = names.filter_map(|name| name.split_once('@')).map(|(_, digest)| digest.to_owned());
        let id = format!("sha256:{}", id.strip_prefix("sha256:").unwrap_or(id));
        Some((Self { id, digests: digests.collect() }, text("Architecture").to_owned()))
    }
}

/// The name of an image with its registry.
fn full_name(image: &str) -> String {
    match image.split_once('/') {
        None => format!("docker.io/library/{image}"),
        Some(_) if registry(image) == "docker.io" && !image.starts_with("docker.io/") => {
            format!("docker.io/{image}")
        }
        Some(_) => image.to_owned(),
    }
}

/// The name with which to pull a version of an image. `None` if no registry has this version.
fn wanted(image: &str, pin: Option<&Version>) -> Option<String> {
    let name = full_name(image);
    let Some(pin) = pin else { return Some(name) };
    // The tag is in the last part; a port is in the first one.
    let tag = name.rfind(':').filter(|at| !name[*at..].contains('/'));
    Some(format!("{}@{}", &name[..tag.unwrap_or(name.len())], pin.digests.first()?))
}

/// The version of an image on this machine. `None` if there is none.
async fn inspect(engine: &Engine, image: &str) -> Result<Option<Version>, Unstarted> {
    let mut call = engine.command();
    call.args(["image", "inspect", image]);
    let answer = match engine.ask(call, ANSWER_WITHIN).await {
        Ok(answer) => answer,
        Err(EngineError::Refused(text)) if is_missing(&text) => return Ok(None),
        Err(error) => {
            return Err(CauseKind::Engine
                .because(format!("cannot use image \"{image}\": {}", one_line(&error.to_string())))
                .by(&error));
        }
    };
    let answer: Value = serde_json::from_str(&answer).map_err(|error| {
        CauseKind::Engine.because(format!("unexpected answer of {}: {error}", engine.runtime.as_str()))
    })?;
    let Some((version, architecture)) = Version::of(&answer) else { return Ok(None) };
    let own = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    if !architecture.is_empty() && architecture != own {
        return Err(CauseKind::Image
            .because(format!("image \"{image}\" is for {architecture}, and the worker has {own}")));
    }
    Ok(Some(version))
}

/// The call that pulls an image, for apptainer into `file`.
fn pull_call(engine: &Engine, wanted: &str, file: Option<&Path>) -> Command {
    let mut call = engine.command();
    call.arg("pull");
    if let Some(file) = file {
        call.args(["--force", "--disable-cache"]).arg(file);
    } else {
        call.arg("--quiet");
    }
    call.arg(source(engine, wanted));
    call
}

/// A name as the argument of a pull. Without a scheme, one such as `dir:x` would be a directory for podman.
fn source(engine: &Engine, wanted: &str) -> String {
    let scheme = if engine.runtime == Runtime::Docker { "" } else { "docker://" };
    format!("{scheme}{wanted}")
}

/// Pulls an image, for apptainer into `file`.
async fn pull_patiently(
    engine: &Engine,
    image: &str,
    wanted: &str,
    file: Option<&Path>,
    login: Option<&Login>,
    pid: &AtomicU32,
) -> Result<(), (Refusal, Unstarted)> {
    let mut backoff = Backoff::unlimited(PAUSE);
    for attempt in 1.. {
        let mut call = pull_call(engine, wanted, file);
        if let Some(login) = login {
            login.add(engine, &mut call);
        }
        let text = match engine.ask_as(call, PULL_WITHIN, pid).await {
            Ok(_) => break,
            Err(error) => error.to_string(),
        };
        let refusal = Refusal::of(&text);
        if refusal != Refusal::Unreachable || attempt >= TRIES {
            return Err((refusal, refusal.cause(image, &text)));
        }
        tracing::warn!(image = wanted, reason = text, "cannot pull an image; retrying");
        tokio::time::sleep(backoff.next_pause()).await;
    }
    Ok(())
}

#[cfg(test)]
#[path = "images_test.rs"]
mod tests;
