//! `muster secret set NAME`: stores a value that tasks can get.

use super::prompt;
use clap::builder::NonEmptyStringValueParser;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, request_id, user};
use muster_model::access::secret::{SecretValue, VALUE_BYTES, name_fault};
use muster_proto::api::SetSecretRequest;
use serde_json::json;
use std::fs::File;
use std::io::{IsTerminal, Read};
use std::path::PathBuf;

/// Stores the value of a secret, encrypted, for your tasks.
///
/// A new secret is private: only you and operators can use it, until `muster owner set` shares it. Logs show
/// `*` in place of a value of at least 8 bytes.
///
/// The value comes from stdin, from a file or from a prompt. It cannot be an argument, because other users
/// of this machine can read those. Attempts that start later get the new value.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster secret set HF_TOKEN <hf-token\n  muster secret set gcp.json --from-file key.json --namespace vision"
)]
pub struct Args {
    /// Name of the secret, as in `secrets: [NAME]` of a task.
    #[arg(value_name = "NAME")]
    name: String,
    /// Namespace of the secret [default: your only one, else `default`].
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    namespace: Option<String>,
    /// File that has exactly the value. From stdin, a newline at the end of a single line is left out.
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
    /// Request ID: repeated calls with the same one take effect only once.
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The name is invalid, the value cannot be read or is too large, the caller has no role for it, or no
    /// coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let value = self.value()?;
        let mut client = Client::new(global)?;
        let namespace = super::namespace::chosen(&mut client, self.namespace.as_deref()).await;
        let request = SetSecretRequest {
            request_id: request_id(self.request_id.as_deref()),
            user: user(),
            namespace: Some(namespace.clone()),
            name: self.name.clone(),
            value: value.bytes().to_vec().into(),
        };
        let version = client.change(async |api| api.secrets.set(request.clone()).await).await?.version;
        let name = &self.name;
        if self.output.is_json() {
            output::data(&json!({"name": name, "namespace": namespace, "version": version}).to_string())?;
        }
        output::talk(&format!("secret {name} of namespace {namespace} is set, version {version}"));
        if version == 1 {
            output::talk(&format!(
                "hint: to share it, run `muster owner set secret:{name} --namespace {namespace} --users USER`"
            ));
        }
        Ok(DONE)
    }

    fn value(&self) -> Result<SecretValue, Failure> {
        if self.name.contains('=') {
            // The rest of the argument may be the value, so it is not repeated.
            return Err(Failure::usage("the value of a secret cannot be an argument, which others can read")
                .hint("`muster secret set NAME` reads the value from stdin"));
        }
        if let Some(fault) = name_fault(&self.name) {
            return Err(Failure::usage(fault));
        }
        let value = match &self.from_file {
            Some(path) => {
                let file = File::open(path).map_err(|error| Failure::io("open", path, &error))?;
                SecretValue::new(read(file).map_err(|error| Failure::io("read", path, &error))?)
            }
            None if std::io::stdin().is_terminal() => prompt::ask(&self.name)?,
            None => {
                let text = read(std::io::stdin().lock());
                SecretValue::of_text(
                    text.map_err(|error| Failure::new("IO", format!("cannot read stdin: {error}")))?,
                )
            }
        };
        if value.bytes().len() > VALUE_BYTES {
            let max = VALUE_BYTES >> 10;
            return Err(Failure::new("TOO_LARGE", format!("the value has more than {max} KiB"))
                .hint("ship a large file with the job, and store only the key that decrypts it"));
        }
        Ok(value)
    }
}

/// Reads a value, and of one that is too large only so much that this is visible, even without the two
/// bytes of a line end.
fn read(from: impl Read) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.take(VALUE_BYTES as u64 + 3).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Cli, Command};
    use clap::Parser;

    #[test]
    fn value_as_an_argument_is_refused_and_not_repeated() {
        for line in ["HF_TOKEN=hf_canary", "hf_canary=="] {
            let cli = Cli::try_parse_from(["muster", "secret", "set", line]).expect("an argument");
            let Command::Secret(secret) = cli.command else { panic!("another verb") };
            let crate::commands::access::secret::Verb::Set(args) = secret.verb else {
                panic!("another verb")
            };
            let failure = args.value().expect_err("a value");
            assert!(!format!("{failure:?}").contains("canary"), "{failure:?}");
        }
    }

    #[test]
    fn too_large_value_is_not_cut() {
        for end in ["", "\r\n", "\nmore"] {
            let text = [vec![b'x'; VALUE_BYTES + 1], end.into()].concat();
            let value = SecretValue::of_text(read(text.as_slice()).expect("bytes"));
            assert!(value.bytes().len() > VALUE_BYTES, "{end:?}");
        }
        let largest = [vec![b'x'; VALUE_BYTES], b"\r\n".to_vec()].concat();
        let value = SecretValue::of_text(read(largest.as_slice()).expect("bytes"));
        assert_eq!(value.bytes().len(), VALUE_BYTES);
    }
}
