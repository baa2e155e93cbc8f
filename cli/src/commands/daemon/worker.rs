//! `muster worker`: the agent of one machine. Its tasks continue after it ends, and the next start
//! adopts them.

use super::reload::Reload;
use super::{ConfigArgs, Ending, asked_to_stop, block_on, systemd, warn};
use crate::config::flags::Flags;
use crate::config::layers::{Merged, merge, merge_valid};
use crate::config::worker::WorkerFile;
use crate::config::{example, faults, log, ready};
use crate::daemon_failure::worker_failure;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::{context, output};
use muster_model::cost::accounting::price::labels_warning;
use muster_model::workers::notice::NoticeSource;
use muster_worker::Shutdown;
use muster_worker::certificate::all_tls;
use muster_worker::shim::AGENT_EVICTS;
use muster_worker::shim::client::check_shims;

/// Options of the daemon.
#[derive(Debug, clap::Args)]
#[group(skip)] // flattened into `worker`, whose own group has the name
pub struct Args {
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    settings: Flags<WorkerFile>,
}

impl Args {
    /// # Errors
    /// The configuration is invalid, which is detected before anything is opened, or the worker
    /// cannot start or continue.
    pub fn run(self) -> Done {
        let (Merged { settings, table, warnings }, invalid) =
            merge_valid(self.config.config.as_deref(), &self.settings, std::env::vars())?;
        warn(&warnings);
        if self.config.print_config {
            faults::all(invalid)?;
            output::data(&example::text::<WorkerFile>(&table))?;
            return Ok(DONE);
        }
        let usage = settings.usage();
        if self.config.check_config {
            let checked = settings.check();
            let rest = faults::of_the_rest(&invalid, checked.as_ref().err().cloned());
            let shared = faults::of_shared_sections(settings.tls.as_ref(), usage, &settings.log);
            faults::all(invalid.into_iter().chain(rest).chain(shared))?;
            if let Some(tls) = &settings.tls {
                warn(context::certificates(tls, usage)?.ending().as_slice());
            }
            if let Ok(config) = &checked {
                warn(&config.isolation_settings.warnings());
                warn(&config.repair.warnings());
                warn(config.kernel_log_warning().as_slice());
                warn(labels_warning(&config.labels).as_slice());
                let old_shim = check_shims(&config.data_dir).map_err(|error| worker_failure(error.into()))?;
                warn(old_shim.as_slice());
            }
            ready::report(&checked.as_ref().map(ready::of_worker).unwrap_or_default());
            return Ok(DONE);
        }
        faults::all(invalid)?;
        let mut config = settings.check()?;
        let evicts = muster_notices::sources(&config.notice).contains(&NoticeSource::Sigterm);
        // Slurm repeats SIGTERM, sends it to all processes of a job at some sites, and sends SIGKILL by itself.
        let is_stopped_by_slurm = evicts && context::env("SLURM_JOB_ID").is_some();
        if is_stopped_by_slurm {
            config.shim_args.push(AGENT_EVICTS.into());
        }
        if let Some(tls) = &config.tls {
            faults::certificates_at_start(tls, usage)?;
        }
        log::start(settings.log.level.as_deref(), settings.log.format, "info");
        let (file, flags) = (self.config.config, self.settings);
        let reload = Reload {
            tls: config.tls.as_ref().map(|tls| all_tls(Some(tls), &config.data_dir)),
            usage,
            level: move || -> Result<Option<String>, Failure> {
                Ok(merge(file.as_deref(), &flags, std::env::vars())?.settings.log.level)
            },
            default_level: "info",
        };
        block_on(async {
            reload.start();
            systemd::Start::begin().ends_after(muster_worker::pulse::started());
            let (first, again) = tokio::sync::oneshot::channel();
            let shutdown = async move {
                if asked_to_stop().await != Ending::Terminate || !evicts {
                    return Shutdown::LeaveTasks;
                }
                let _ = first.send(());
                Shutdown::Evict
            };
            // A second signal ends the agent without waiting for the tasks. They are left to the
            // next start.
            let impatient = async {
                if again.await.is_err() {
                    std::future::pending::<()>().await;
                }
                loop {
                    if asked_to_stop().await != Ending::Terminate || !is_stopped_by_slurm {
                        break;
                    }
                }
            };
            tokio::select! {
                ended = muster_worker::run(config, Box::pin(shutdown)) => ended.map_err(worker_failure)?,
                () = impatient => {}
            }
            Ok(DONE)
        })
    }
}
