//! A program of the operator that prints the values of secrets, such as a client of Vault. It is called for
//! secrets that the cluster does not store.

use muster_drivers::process::{self, Cut, NotFound, Run};
use muster_model::access::secret::{SecretId, SecretValue, VALUE_BYTES};
use muster_model::values::duration::Millis;
use serde::Deserialize;
use std::path::Path;
use std::time::Duration;

/// Default time limit, and the longest one: the worker waits meanwhile.
const TIMEOUT: Millis = Millis::from_secs(10);
const TIMEOUT_MAX: Millis = Millis::from_secs(60);

/// The section `[secrets]`. The command line describes its settings.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SecretsConfig {
    /// Program with its arguments. Empty if there is none.
    pub command: Vec<String>,
    pub timeout: Millis,
}

impl Default for SecretsConfig {
    fn default() -> Self {
        Self { command: Vec::new(), timeout: TIMEOUT }
    }
}

/// Why these settings are invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SecretsConfigError {
    #[error("secrets.command: {0}")]
    Command(String),
    #[error("secrets.timeout is {0}; it must be above 0 and at most {TIMEOUT_MAX}")]
    Timeout(Millis),
}

/// Why the program gave no value. The messages contain neither its output nor its arguments.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error("the command {command} failed: {ending}")]
    Failed { command: String, ending: String },
    #[error("the command {command} printed nothing")]
    Empty { command: String },
    #[error("the command {command} did not end within {timeout}")]
    TimedOut { command: String, timeout: Millis },
    #[error("the command {command} printed more than {} KiB", VALUE_BYTES >> 10)]
    TooLarge { command: String },
    #[error("{0}")]
    NotFound(#[from] NotFound),
}

impl SourceError {
    /// Whether the program may print the value a moment later: the service that it asks may be away.
    #[must_use]
    pub fn may_pass(&self) -> bool {
        matches!(self, Self::Failed { .. } | Self::TimedOut { .. })
    }
}

impl SecretsConfig {
    /// All errors in the settings.
    #[must_use]
    pub fn faults(&self) -> Vec<SecretsConfigError> {
        let program = self.command.first().map(|program| process::find(Path::new(program)));
        let missing = program.and_then(Result::err);
        let mut faults: Vec<SecretsConfigError> =
            missing.map(|error| SecretsConfigError::Command(error.to_string())).into_iter().collect();
        if self.timeout.0 == 0 || self.timeout > TIMEOUT_MAX {
            faults.push(SecretsConfigError::Timeout(self.timeout));
        }
        faults
    }

    /// Whether there is a program.
    #[must_use]
    pub fn has_command(&self) -> bool {
        !self.command.is_empty()
    }

    /// The value that the program prints for a secret.
    ///
    /// # Errors
    /// Those of [`SourceError`].
    pub async fn value(&self, id: &SecretId) -> Result<SecretValue, SourceError> {
        let [command, args @ ..] = self.command.as_slice() else {
            return Err(SourceError::Empty { command: String::new() });
        };
        let (program, command) = (process::find(Path::new(command))?, command.clone());
        let run = Run {
            program: &program,
            args: process::words(args),
            env: vec![("MUSTER_NAMESPACE", (&id.namespace).into()), ("MUSTER_SECRET", (&id.name).into())],
            stdin: Vec::new(),
            within: Duration::from_millis(self.timeout.0),
            stdout_max: VALUE_BYTES,
        };
        match process::run(run).await {
            Ok(ended) if !ended.status.success() => {
                // Its messages may contain the value.
                Err(SourceError::Failed { command, ending: ended.status.to_string() })
            }
            Ok(ended) => {
                let value = SecretValue::of_text(ended.stdout);
                if value.bytes().is_empty() { Err(SourceError::Empty { command }) } else { Ok(value) }
            }
            Err(Cut::TimedOut) => Err(SourceError::TimedOut { command, timeout: self.timeout }),
            Err(Cut::Flood(_)) => Err(SourceError::TooLarge { command }),
            Err(Cut::Io(error)) => Err(SourceError::Failed { command, ending: error.to_string() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> SecretsConfig {
        let command = ["/bin/sh", "-c", script, "canary"].map(str::to_owned).to_vec();
        SecretsConfig { command, ..SecretsConfig::default() }
    }

    async fn ask(config: &SecretsConfig) -> Result<SecretValue, String> {
        let id = SecretId { namespace: "vision".to_owned(), name: "HF_TOKEN".to_owned() };
        config.value(&id).await.map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn secret_command_prints_the_value_for_a_name_and_namespace() {
        let value = ask(&shell("echo \"$MUSTER_NAMESPACE/$MUSTER_SECRET\"")).await;
        assert_eq!(value, Ok(SecretValue::new(b"vision/HF_TOKEN".to_vec())));
    }

    #[tokio::test]
    async fn secret_command_that_fails_is_named_without_its_output() {
        let failed = ask(&shell("echo canary; echo canary >&2; exit 3")).await;
        assert_eq!(failed, Err("the command /bin/sh failed: exit status: 3".to_owned()));
        assert_eq!(ask(&shell("true")).await, Err("the command /bin/sh printed nothing".to_owned()));
        let flood = ask(&shell("head -c 300000 /dev/zero")).await;
        assert_eq!(flood, Err("the command /bin/sh printed more than 256 KiB".to_owned()));
        let slow = SecretsConfig { timeout: Millis(50), ..shell("exec sleep 60") };
        assert_eq!(ask(&slow).await, Err("the command /bin/sh did not end within 50ms".to_owned()));
    }

    #[test]
    fn secret_command_must_exist() {
        assert_eq!(SecretsConfig::default().faults(), []);
        assert_eq!(shell("true").faults(), []);
        let wrong = SecretsConfig { command: vec!["/no/such".to_owned()], timeout: Millis(0) };
        let messages: Vec<String> = wrong.faults().iter().map(ToString::to_string).collect();
        assert_eq!(messages[0], "secrets.command: \"/no/such\" does not exist or is not executable");
        assert_eq!(messages[1], "secrets.timeout is 0s; it must be above 0 and at most 1m");
    }
}
