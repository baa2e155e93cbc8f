//! `muster coordinator`: runs one member.

use super::death::die;
use super::fixed_settings::FixedSettings;
use super::member_context::{follow, forget, learn};
use super::reload::{Reload, Usage};
use super::{ConfigArgs, asked_to_stop, block_on, restart, systemd, warn};
pub use crate::commands::access::context::written::CONTEXT;
use crate::commands::access::rejected_token;
use crate::config::coordinator::CoordinatorFile;
use crate::config::flags::Flags;
use crate::config::layers::{Merged, merge, merge_valid};
use crate::config::{example, faults, log, ready};
use crate::daemon_failure::member_failure;
use muster_client::context::{self, Context, TlsFiles};
use muster_client::failure::{DONE, Done, Failure, REMOVED};
use muster_client::global::Global;
use muster_client::{Client, output};
use muster_coordinator::config::CoordinatorConfig;
use muster_coordinator::{Running, StartError};
use muster_proto::api::PrepareMemberRequest;
use muster_security::write_private;
use std::sync::Arc;

/// Runs one member of the coordinator.
///
/// Start the first member of a cluster with --bootstrap, and the others with --join.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster coordinator --data-dir c1 --listen 127.0.0.1:7070 --bootstrap\n  muster coordinator --data-dir c2 --listen 127.0.0.1:7071 --join 127.0.0.1:7070 --join-token-file c1/join-token\n  muster coordinator --print-config > coordinator.toml\n  muster coordinator --config /etc/muster/coordinator.toml --check-config"
)]
pub struct Args {
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    settings: Flags<CoordinatorFile>,
}

impl Args {
    /// # Errors
    /// The configuration is invalid, which is detected before any port opens, or the member cannot
    /// start or continue.
    pub fn run(self, global: &Global) -> Done {
        let (Merged { mut settings, table, warnings }, invalid) =
            merge_valid(self.config.config.as_deref(), &self.settings, std::env::vars())?;
        warn(&warnings);
        if self.config.print_config {
            faults::all(invalid)?;
            output::data(&example::text::<CoordinatorFile>(&table))?;
            return Ok(DONE);
        }
        let fetch_token = own_token(&mut settings.coordinator);
        if self.config.check_config {
            let checked = settings.check(self.config.config.as_deref());
            let rest = faults::of_the_rest(&invalid, checked.as_ref().err().cloned());
            let shared = faults::of_shared_sections(settings.tls.as_ref(), Usage::Member, &settings.log);
            faults::all(invalid.into_iter().chain(rest).chain(shared))?;
            if let (Some(tls), Ok(config)) = (&settings.tls, &checked) {
                let certificates = muster_client::context::certificates(tls, Usage::Member)?;
                warn(&certificates.warnings(Some(&config.address())));
                warn(certificates.ending().as_slice());
            }
            if let Ok(config) = &checked {
                restart::check_rolling(&config.data_dir)?;
                warn(ready::advertise_warning(config).as_slice());
                config.oidc.iter().for_each(|provider| warn(&provider.warnings()));
            }
            let obstacles = checked.map(|config| ready::of_member(&config, fetch_token));
            ready::report(&obstacles.unwrap_or_default());
            return Ok(DONE);
        }
        faults::all(invalid)?;
        let config = settings.check(self.config.config.as_deref())?;
        config.oidc.iter().for_each(|provider| warn(&provider.warnings()));
        if let Some(tls) = &config.tls {
            let certificates = faults::certificates_at_start(tls, Usage::Member)?;
            warn(&certificates.warnings(Some(&config.address())));
        }
        log::start(settings.log.level.as_deref(), settings.log.format, "info");
        let name = global.context.clone().unwrap_or_else(|| CONTEXT.to_owned());
        let global = global.clone();
        let (file, flags) = (self.config.config, Arc::new(self.settings));
        let compare = {
            let (file, flags, fixed) = (file.clone(), Arc::clone(&flags), FixedSettings::of(&settings));
            move || -> Result<(), String> {
                // Errors in single keys are left to the installed program, which may know more keys.
                let (next, _) = merge_valid::<CoordinatorFile>(file.as_deref(), &flags, std::env::vars())
                    .map_err(|failure| format!("cannot compare its settings: {}", failure.message))?;
                fixed.unchanged_in(&FixedSettings::of(&next.settings))
            }
        };
        let reload = Reload {
            tls: config.serves_tls().then(|| config.all_tls()),
            usage: Usage::Member,
            level: move || -> Result<Option<String>, Failure> {
                Ok(merge::<CoordinatorFile>(file.as_deref(), &flags, std::env::vars())?.settings.log.level)
            },
            default_level: "info",
        };
        block_on(async move {
            reload.start();
            if fetch_token {
                fetch_join_token(&config, &global).await?;
            }
            serve(config, name, compare).await
        })
    }
}

/// Whether the configuration joins a cluster without a token. The token is then requested with the
/// operator's own context.
pub fn own_token(member: &mut CoordinatorConfig) -> bool {
    if member.data_dir.as_os_str().is_empty() || member.join.is_empty() || member.join_token_file.is_some() {
        return false;
    }
    member.join_token_file = Some(member.data_dir.join("join-token"));
    !member.data_dir.join("member.toml").exists()
}

/// # Errors
/// There is no context for the cluster, or the cluster rejects the request.
async fn fetch_join_token(config: &CoordinatorConfig, global: &Global) -> Result<(), Failure> {
    let Some(file) = &config.join_token_file else { return Ok(()) };
    let no_token = |failure: Failure| {
        let hint = "set --join-token-file; `muster cluster add ADDRESS` creates the file";
        Failure { hint: Some(failure.hint.unwrap_or_else(|| hint.to_owned())), ..failure }
    };
    let members = Global { address: config.join.clone(), ..global.clone() };
    let context = context::resolve(&members).map_err(no_token)?;
    let request =
        PrepareMemberRequest { address: config.address(), replace: config.replace.unwrap_or_default() };
    let prepared = Client::of(context).call(async |api| api.prepare_member(request.clone()).await).await;
    let rejected = |failure| {
        let failure = no_token(rejected_token::explained(failure, &members));
        // Another start cannot change these, so a supervisor must not try.
        let is_final = matches!(failure.code.as_str(), "ADDRESS_TAKEN" | "MEMBER_TOO_OLD");
        if is_final { failure.exit(REMOVED) } else { failure }
    };
    let token = prepared.map_err(rejected)?.join_token;
    std::fs::create_dir_all(&config.data_dir)
        .map_err(|error| Failure::io("create", &config.data_dir, &error))?;
    write_private(file, &token).map_err(|error| Failure::new("IO", error.to_string()))
}

async fn serve(config: CoordinatorConfig, name: String, compare: impl Fn() -> Result<(), String>) -> Done {
    // The unit of the package keeps its context beside the member's secret, and its backup needs it.
    let has_own_context =
        muster_client::context::directory().is_ok_and(|dir| dir.starts_with(&config.data_dir));
    let creates_context = config.bootstrap || has_own_context;
    let (start, dir) = (systemd::Start::begin(), config.data_dir.clone());
    let program = muster_host::own_program::start_path().map_err(|error| {
        Failure::new("IO", format!("cannot find the file of this program: {error}")).hint("mount /proc")
    })?;
    // One listener for the whole life: the member already answers when its start ends, and a signal between
    // two listeners would be lost.
    let mut stop_signal = std::pin::pin!(asked_to_stop());
    // The start waits for ports, disks and other members, so a signal must end it too.
    let mut running = tokio::select! {
        running = muster_coordinator::start(config) => running.map_err(member_failure)?,
        _ = &mut stop_signal => return Ok(DONE),
    };
    introduce(&running, &name, creates_context)?;
    start.without_limit().ends_after(running.caught_up(systemd::PATIENCE));
    follow(running.user_tokens.clone(), running.node_status());
    let death = running.asked_to_die();
    let restart = restart::asked(running.restart_requests(), program.clone(), dir, compare);
    let mut restarts = false;
    let failed = tokio::select! {
        how = stop_signal => {
            running.ends_after(format!("a stop by {}", how.signal()));
            None
        }
        away = death => return Err(die(away)),
        () = restart => {
            restarts = true;
            running.ends_after("`muster cluster restart`");
            None
        }
        error = running.failed() => Some(error),
    };
    if failed.is_none() {
        running.hand_over().await;
    }
    let (token, address) = (running.user_tokens.borrow().clone(), running.advertised.clone());
    running.stop().await;
    if restarts {
        return Err(restart::replace(&program));
    }
    let Some(error) = failed else { return Ok(DONE) };
    if matches!(error, StartError::Removed { .. })
        && let Err(failure) = forget(&token, &address)
    {
        tracing::warn!("cannot remove the address {address} from the context: {}", failure.message);
    }
    Err(member_failure(error))
}

/// Writes the context of a new cluster, or adds this member's address to the context that this
/// machine has. Prints the address and the selected context.
///
/// # Errors
/// The context cannot be written.
pub fn introduce(running: &Running, name: &str, create: bool) -> Result<(), Failure> {
    let context = Context {
        addresses: vec![running.advertised.clone()],
        token: running.user_token.clone(),
        tls: running.client_tls.as_ref().map(TlsFiles::from),
    };
    let learned = learn(name, context, create)?;
    if let (Some(former), Some(_)) = (&running.former_address, &learned) {
        forget(&running.user_token, former)?;
    }
    output::talk(&format!("member {} listens on {}", running.member, running.address));
    if let Some(learned) = learned {
        output::talk(&learned.line());
    }
    if let Some(file) = &running.join_token_file {
        output::talk(&format!("join token, valid for 1 hour: {}", file.display()));
    }
    if let Some(file) = running.recovery_key_file() {
        output::talk(&format!(
            "recovery key: {}; move it to another machine, because a restore needs it",
            file.display()
        ));
    }
    Ok(())
}
