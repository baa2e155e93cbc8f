//! `[log]`: the log of a daemon on stderr.

use super::log_throttle::Throttle;
use muster_client::output;
use muster_raft::LOG_TARGET;
use serde::Deserialize;
use std::sync::OnceLock;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format;
use tracing_subscriber::fmt::format::{Format, Json};

/// Settings of the log.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogConfig {
    /// `error warn info debug trace`, or directives such as `info,muster_worker=debug`. Default:
    /// `info`, and `warn` for the Raft library.
    pub level: Option<String>,
    pub format: LogFormat,
}

/// How log lines are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// One JSON object for each line.
    Json,
}

/// Replaces the filter of the log that [`start`] has started.
static REPLACE: OnceLock<Box<dyn Fn(EnvFilter) + Send + Sync>> = OnceLock::new();

/// Starts logging to stderr. A second call in the same process has no effect.
pub fn start(level: Option<&str>, style: LogFormat, default: &str) {
    let colour = std::io::IsTerminal::is_terminal(&std::io::stderr());
    // The error about a closed stderr would be printed there too, which panics.
    let log = tracing_subscriber::fmt()
        .log_internal_errors(false)
        .with_env_filter(filter(level, default))
        .with_writer(std::io::stderr);
    match style {
        LogFormat::Text => {
            let text = Throttle::new(format(), LOG_TARGET);
            let log = log.with_ansi(colour).event_format(text).with_filter_reloading();
            let handle = log.reload_handle();
            if log.try_init().is_ok() {
                let _ = REPLACE.set(Box::new(move |filter| drop(handle.reload(filter))));
            }
        }
        LogFormat::Json => {
            let log = log.with_ansi(false).event_format(json()).with_filter_reloading();
            let handle = log.reload_handle();
            if log.try_init().is_ok() {
                let _ = REPLACE.set(Box::new(move |filter| drop(handle.reload(filter))));
                output::log_messages();
            }
        }
    }
}

/// One object for each line, with the fields of the event beside `message`.
fn json() -> Throttle<Format<Json>> {
    let format = format().json().flatten_event(true).with_current_span(false).with_span_list(false);
    Throttle::new(format, LOG_TARGET).json()
}

/// Changes the level of the running log.
pub fn change(level: Option<&str>, default: &str) {
    if let Some(replace) = REPLACE.get() {
        replace(filter(level, default));
    }
}

fn filter(level: Option<&str>, default: &str) -> EnvFilter {
    let default = default_filter(default);
    // As a plain level, `info` means that of Muster. Lower levels are for the search for errors,
    // also in the Raft library.
    let level = level.map(|level| match level.trim() {
        plain if plain.eq_ignore_ascii_case("info") => default_filter("info"),
        other => other.to_owned(),
    });
    EnvFilter::try_new(level.as_ref().unwrap_or(&default)).unwrap_or_else(|_| EnvFilter::new(&default))
}

/// The filter for daemons without a configured level. The Raft library logs its internal steps at
/// the level `info`, which operators do not need. So does the store's library with each repeated request.
fn default_filter(level: &str) -> String {
    format!("{level},{LOG_TARGET}=warn,object_store=warn")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_log_filter_hides_the_info_lines_of_the_raft_library() {
        let filter = default_filter("info");
        assert_eq!(filter, format!("info,{LOG_TARGET}=warn,object_store=warn"));
        assert!(EnvFilter::try_new(filter).is_ok());
    }

    #[test]
    fn log_level_info_hides_the_info_lines_of_the_raft_library_too() {
        let text = |level: &str| filter(Some(level), "warn").to_string();
        assert_eq!(text("info"), text(&format!("info,{LOG_TARGET}=warn,object_store=warn")));
        assert_eq!(text("debug"), EnvFilter::new("debug").to_string());
        assert_eq!(text("muster_worker=loud"), filter(None, "warn").to_string());
    }
}
