//! Finds the engines of this machine that can run the containers of attempts. The others are named in the
//! log with the reason.
//!
//! A container must get into the group of its attempt, so that the shim can stop it while the engine hangs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::apptainer;
use super::engine::{Engine, EngineError, Release, release};
use anstream::adapter::strip_str;
use muster_isolation::Isolator;
use muster_isolation::cgroup::Kind;
use muster_model::jobs::container::{RUNTIMES_LABEL, Runtime};
use serde_json::Value;

/// Where the service of docker listens, unless `DOCKER_HOST` names another place.
const DOCKER_SOCKET: &str = "/var/run/docker.sock";
/// The implementation of containers that supports both versions of cgroups.
const RUNC: &str = "runc";
/// A file that exists where podman uses the second version.
const V2: &str = "/sys/fs/cgroup/cgroup.controllers";

/// What the choice depends on.
#[derive(Clone, Copy, Debug)]
pub struct Wish<'a> {
    pub cgroup: Kind,
    /// The label of the operator, which selects engines. `None` for all.
    pub label: Option<&'a str>,
    /// Timeout for the answer of an engine.
    pub within: Duration,
}

/// The installed engines that the label selects, by name. An error is the reason why one is unusable.
pub async fn examine(wish: &Wish<'_>, isolator: &Isolator) -> Vec<(&'static str, Result<Engine, String>)> {
    let mut checks = Vec::new();
    for runtime in Runtime::ALL {
        let name = runtime.as_str();
        if wish.label.is_none_or(|label| label.split(',').any(|wanted| wanted.trim() == name))
            && let Some(program) = locate(name)
        {
            checks.push(async move { (name, check(Engine::new(runtime, program), wish, isolator).await) });
        }
    }
    futures::future::join_all(checks).await
}

/// The engines that the worker can use, the preferred one first.
pub async fn find(wish: &Wish<'_>, isolator: &Isolator) -> Vec<Engine> {
    let mut found = Vec::new();
    for (name, engine) in examine(wish, isolator).await {
        match engine {
            Ok(engine) => found.push(engine),
            Err(reason) if wish.label.is_some() => {
                tracing::warn!(
                    reason,
                    "tasks cannot run in containers of {name}, which the label `{RUNTIMES_LABEL}` names"
                );
            }
            Err(reason) => tracing::info!(reason, "tasks cannot run in containers of {name}"),
        }
    }
    found
}

/// The value of the label for these engines. `None` if there are none.
#[must_use]
pub fn label(engines: &[Engine]) -> Option<String> {
    let names: Vec<&str> = engines.iter().map(|engine| engine.runtime.as_str()).collect();
    (!names.is_empty()).then(|| names.join(","))
}

async fn check(engine: Engine, wish: &Wish<'_>, isolator: &Isolator) -> Result<Engine, String> {
    match engine.runtime {
        Runtime::Podman | Runtime::Docker if wish.cgroup == Kind::None => {
            return Err("this machine has no cgroups that the worker can use".into());
        }
        Runtime::Podman | Runtime::Docker if !rustix::process::geteuid().is_root() => {
            return Err("the worker does not run as root".into());
        }
        Runtime::Docker
            if std::env::var_os("DOCKER_HOST").is_none() && !Path::new(DOCKER_SOCKET).exists() =>
        {
            return Err("the service of docker does not run".into());
        }
        Runtime::Apptainer => return apptainer::trial(&engine, isolator, wish.within).await.map(|()| engine),
        Runtime::Podman => {
            let mut call = engine.command();
            call.arg("--version");
            // It can need seconds on a busy machine, and is offered without an answer.
            let version = engine.ask(call, wish.within).await.unwrap_or_default();
            let options = podman(&version, Path::new(V2).exists(), locate(RUNC).is_some())?;
            return Ok(Engine { options, cdi: Some(newest_cdi(&version, (5, 1))), ..engine });
        }
        Runtime::Docker => {}
    }
    let mut call = engine.command();
    call.args(["info", "--format", "{{json .}}"]);
    let info = match engine.ask(call, wish.within).await {
        // The service is slow on a busy machine. There, an adoption works with both of its drivers.
        Err(EngineError::Silent { .. })
            if [V2, "/run/systemd/system"].iter().all(|at| Path::new(at).exists()) =>
        {
            return Ok(Engine { needs_adoption: true, ..engine });
        }
        answer => answer.map_err(|error| one_line(&error.to_string()))?,
    };
    let info: Value = serde_json::from_str(&info).map_err(|error| format!("unexpected answer: {error}"))?;
    let has_cdi = info["CDISpecDirs"].as_array().is_some_and(|dirs| !dirs.is_empty());
    let cdi = has_cdi.then(|| newest_cdi(info["ServerVersion"].as_str().unwrap_or_default(), (26, 1)));
    Ok(Engine { needs_adoption: docker(&info)?, cdi, ..engine })
}

/// The newest CDI of an engine that reads 0.7 `since` some version. The Container Toolkit 1.19.1 writes 0.7.
fn newest_cdi(version: &str, since: Release) -> Release {
    if release(version).is_some_and(|own| own < since) { (0, 6) } else { (u32::MAX, 0) }
}

/// The options for podman on a machine with these cgroups.
fn podman(version: &str, is_v2: bool, has_runc: bool) -> Result<Vec<String>, String> {
    if release(version).is_some_and(|own| own < (4, 1)) {
        return Err(format!("{} is too old; install 4.1 or later", one_line(version)));
    }
    // systemd would move the container out of the group.
    let mut options = vec!["--cgroup-manager=cgroupfs".to_owned(), "--log-level=error".to_owned()];
    if !is_v2 {
        if !has_runc {
            return Err(format!("crun does not support the cgroups of this machine (v1); install {RUNC}"));
        }
        options.push(format!("--runtime={RUNC}"));
    }
    Ok(options)
}

/// Whether the containers of docker with this `docker info` need an adoption.
fn docker(info: &Value) -> Result<bool, String> {
    let errors = info["ServerErrors"].as_array().and_then(|errors| errors.first()).and_then(Value::as_str);
    if let Some(error) = errors {
        return Err(one_line(error));
    }
    let mut options = info["SecurityOptions"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let is_mapped = |option: &str| option.contains("name=rootless") || option.contains("name=userns");
    if options.any(is_mapped) {
        return Err("its containers have other user IDs than the machine (rootless or userns-remap)".into());
    }
    match info["CgroupDriver"].as_str() {
        Some("cgroupfs") => Ok(false),
        Some("systemd") if info["CgroupVersion"] != "1" => Ok(true),
        driver => Err(format!(
            "its cgroup driver is {}, which moves containers out of the group of their task; set \
             \"exec-opts\": [\"native.cgroupdriver=cgroupfs\"] in /etc/docker/daemon.json",
            driver.unwrap_or("unknown")
        )),
    }
}

/// The program with this name in the `PATH` of the worker.
fn locate(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|dir| dir.join(name)).find(|file| file.is_absolute() && file.is_file())
}

/// The last line of an error, which has the cause, without the codes for terminals.
#[must_use]
pub fn one_line(text: &str) -> String {
    let last = text.lines().map(|line| strip_str(line).to_string()).rfind(|line| !line.trim().is_empty());
    last.unwrap_or_default().trim().replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_isolation::{IsolationConfig, Level};
    use serde_json::json;

    #[test]
    fn podman_needs_runc_for_the_first_version_of_cgroups() {
        assert_eq!(podman("", true, false).unwrap(), ["--cgroup-manager=cgroupfs", "--log-level=error"]);
        assert_eq!(podman("", false, true).unwrap()[2..], ["--runtime=runc"]);
        assert!(podman("", false, false).unwrap_err().ends_with("install runc"));
    }

    #[test]
    fn docker_must_keep_containers_in_their_group() {
        assert_eq!(docker(&json!({"CgroupDriver": "cgroupfs"})), Ok(false));
        assert_eq!(docker(&json!({"CgroupDriver": "systemd", "CgroupVersion": "2"})), Ok(true));
        for (info, reason) in [
            (json!({"CgroupDriver": "systemd", "CgroupVersion": "1"}), "its cgroup driver is systemd"),
            (json!({"ServerErrors": ["Cannot connect"]}), "Cannot connect"),
            (json!({"CgroupDriver": "cgroupfs", "SecurityOptions": ["name=rootless"]}), "other user IDs"),
        ] {
            assert!(docker(&info).unwrap_err().contains(reason), "{info}");
        }
    }

    #[test]
    fn podman_of_ubuntu_is_too_old_or_reads_old_cdi() {
        assert!(podman("podman version 3.4.4\n", true, true).unwrap_err().contains("3.4.4 is too old"));
        assert!(podman("podman version 4.10.0-dev", true, true).is_ok());
        assert_eq!(newest_cdi("podman version 4.9.3", (5, 1)), (0, 6));
        assert!(newest_cdi("podman version 5.7.0", (5, 1)) > (0, 7));
    }

    #[tokio::test]
    async fn engine_is_not_used_without_cgroups() {
        let engine = |runtime| Engine::new(runtime, "/bin/true".into());
        let isolator = Isolator::new(Level::None, IsolationConfig::default(), Path::new("/w"), None, false);
        let wish = Wish { cgroup: Kind::None, label: None, within: Duration::from_secs(10) };
        for runtime in [Runtime::Podman, Runtime::Docker] {
            assert!(check(engine(runtime), &wish, &isolator).await.unwrap_err().contains("no cgroups"));
        }
        let apptainer = engine(Runtime::Apptainer);
        assert_eq!(check(apptainer.clone(), &wish, &isolator).await, Ok(apptainer.clone()));
        assert_eq!(label(&[apptainer, engine(Runtime::Docker)]).as_deref(), Some("apptainer,docker"));
        assert!(find(&Wish { label: Some(""), ..wish }, &isolator).await.is_empty() && label(&[]).is_none());
    }
}
