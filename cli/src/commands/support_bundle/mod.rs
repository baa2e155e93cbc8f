//! `muster support-bundle`: one archive with what a support request needs, without known forms of secrets.

mod cluster;
mod host;
mod redact;

use flate2::Compression;
use flate2::write::GzEncoder;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::jobs::download::{self, Destination};
use muster_client::output::{self, OutputArgs, time};
use muster_model::values::rfc3339::rfc3339;
use redact::redact;
use serde_json::json;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Collects the state of the cluster and of this machine in one file, for a support request.
///
/// The archive has documents, events, metrics, logs, configuration files and the report of `muster
/// doctor`. Known forms of secrets are removed. Other secrets and the names of users, jobs and machines
/// stay, so look through the bundle before you share it. A part that is missing, for example because no
/// member answers, is listed in missing.txt.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster support-bundle\n  muster support-bundle bundle.tar.gz --config worker.toml --log worker.log"
)]
pub struct Args {
    /// File to create; it must not exist [default: muster-support-TIME.tar.gz].
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Configuration file of a daemon on this machine; can be repeated [default: those in /etc/muster].
    #[arg(long, value_name = "FILE")]
    config: Vec<PathBuf>,
    /// Log file of a daemon on this machine; can be repeated [default: the journal of its units].
    #[arg(long, value_name = "FILE")]
    log: Vec<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

/// The parts of the archive.
#[derive(Debug, Default)]
pub struct Bundle {
    parts: Vec<(String, String)>,
    /// What is missing, and why.
    missing: Vec<String>,
}

impl Bundle {
    /// Adds a text without the known forms of secrets.
    fn add(&mut self, name: &str, text: &str) {
        self.parts.push((name.trim_start_matches('/').to_owned(), redact(text)));
    }

    fn add_document(&mut self, name: &str, document: Result<String, Failure>) {
        match document {
            Ok(json) => self.add(name, &output::pretty(&json)),
            Err(failure) => self.lacks(name, &failure.message),
        }
    }

    fn lacks(&mut self, name: &str, why: &str) {
        self.missing.push(format!("{name}: {}", redact(why)));
    }

    /// Writes the archive, with all files in the directory `top`.
    fn write(&self, top: &str, to: impl Write) -> io::Result<()> {
        let mut archive = tar::Builder::new(GzEncoder::new(to, Compression::default()));
        let missing =
            (!self.missing.is_empty()).then(|| ("missing.txt".to_owned(), self.missing.join("\n") + "\n"));
        let now = u64::try_from(time::now_ms() / 1_000).unwrap_or_default();
        for (name, text) in self.parts.iter().chain(&missing) {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o600);
            header.set_mtime(now);
            archive.append_data(&mut header, Path::new(top).join(name), text.as_bytes())?;
        }
        archive.into_inner()?.finish()?.flush()
    }
}

impl Args {
    /// # Errors
    /// The file exists or cannot be written.
    pub async fn run(self, global: &Global) -> Done {
        let now = rfc3339(time::now_ms());
        let stamp: String = now.chars().take(19).filter(char::is_ascii_alphanumeric).collect();
        let top = format!("muster-support-{stamp}");
        let file = self.file.clone().unwrap_or_else(|| PathBuf::from(format!("{top}.tar.gz")));
        let opened = File::options().write(true).create_new(true).mode(0o600).open(&file);
        let mut to = opened.map_err(|error| Failure::io("create", &file, &error))?;

        let mut bundle = Bundle::default();
        bundle.add("version.txt", &format!("muster {}\n{now}\n", env!("CARGO_PKG_VERSION")));
        cluster::add(&mut bundle, global).await;
        host::add_doctor(&mut bundle, global, &self.config).await;
        host::add_system(&mut bundle).await;
        host::add_configs(&mut bundle, &self.config);
        host::add_logs(&mut bundle, &self.log).await;
        if let Err(error) = bundle.write(&top, &mut to).and_then(|()| to.sync_all()) {
            let _ = std::fs::remove_file(&file);
            return Err(Failure::io("write", &file, &error));
        }

        download::mark(Destination::new(&file));
        let bytes = to.metadata().map_or(0, |metadata| metadata.len());
        if self.output.is_json() {
            let document = json!({ "file": file, "bytes": bytes, "missing": bundle.missing });
            output::document(&document.to_string())?;
        } else {
            output::data(&file.display().to_string())?;
        }
        output::talk(&format!("{} files, {}", bundle.parts.len(), time::size(bytes)));
        bundle.missing.iter().for_each(|missing| output::talk(&format!("warning: not included: {missing}")));
        output::talk(
            "known forms of secrets were removed; other secrets and the names of users, jobs and machines \
             were not: look through the bundle before you share it",
        );
        Ok(DONE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::read::GzDecoder;
    use std::io::Read;

    #[test]
    fn support_bundle_is_an_archive_with_one_directory() {
        let mut bundle = Bundle::default();
        bundle.add("/proc/version", "Linux\n");
        bundle.add_document("cluster/status.json", Err(Failure::new("X", "password=a is wrong")));
        let mut bytes = Vec::new();
        bundle.write("top", &mut bytes).unwrap();
        let mut archive = tar::Archive::new(GzDecoder::new(&*bytes));
        let files: Vec<(String, String)> = archive
            .entries()
            .unwrap()
            .map(|entry| {
                let (mut entry, mut text) = (entry.unwrap(), String::new());
                entry.read_to_string(&mut text).unwrap();
                (entry.path().unwrap().display().to_string(), text)
            })
            .collect();
        let expected = [
            ("top/proc/version", "Linux\n"),
            ("top/missing.txt", "cluster/status.json: password=<removed> is wrong\n"),
        ];
        assert_eq!(files, expected.map(|(name, text)| (name.to_owned(), text.to_owned())));
    }
}
