//! What the verbs that admit a machine have in common: the file with its join token, and the settings of TLS in
//! the printed command.

use muster_client::context::{self, TlsFiles, is_local};
use muster_client::failure::Failure;
use muster_client::global::Global;
use muster_security::{read_token, write_private};
use serde::Serialize;
use std::path::Path;

/// The section `[tls]` of a printed configuration.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct TlsSection {
    /// Only for a cluster whose operator issues the certificates.
    #[serde(flatten)]
    pub files: Option<TlsFiles>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_loopback: Option<bool>,
}

impl TlsSection {
    /// The settings for a machine that joins these members. `None` if it needs none.
    ///
    /// # Errors
    /// No cluster is selected.
    pub fn of(global: &Global, members: &[String]) -> Result<Option<Self>, Failure> {
        let tls = context::resolve(global)?.tls;
        Ok(Self::with(tls, members.iter().any(|member| is_local(member))))
    }

    /// `has_local`: whether a member listens on loopback.
    fn with(tls: Option<TlsFiles>, has_local: bool) -> Option<Self> {
        let tls = tls?;
        if tls.has_certificate() {
            return Some(Self { files: Some(tls), on_loopback: None });
        }
        // On loopback, members use TLS only with this setting, which all daemons of the machine need.
        has_local.then_some(Self { files: None, on_loopback: Some(true) })
    }

    /// The same settings as options.
    #[must_use]
    pub fn options(&self) -> Vec<String> {
        let on_loopback = self.on_loopback.map(|_| "--tls-on-loopback".to_owned());
        self.files.iter().flat_map(TlsFiles::options).chain(on_loopback).collect()
    }
}

/// Where the printed configuration expects the file on the new machine.
pub fn installed(file: &Path) -> String {
    format!("/etc/muster/{}", name(file))
}

/// The name of the file. It is copied to the new machine, so only its name counts there.
pub fn name(file: &Path) -> String {
    file.file_name().unwrap_or(file.as_os_str()).to_string_lossy().into_owned()
}

/// Rejects a file that is no join token, so that none is overwritten.
///
/// # Errors
/// The file exists and contains something else, or cannot be written.
pub fn check(file: &Path) -> Result<(), Failure> {
    if file.exists() && read_token(file).is_err() {
        let message = format!("{} exists and is not a join token", file.display());
        return Err(Failure::new("EXISTS", message).hint("choose another --token-file"));
    }
    check_writable(file)
}

/// Rejects a file that exists, so that no token is lost: the cluster shows none again.
///
/// # Errors
/// The file exists or cannot be written.
pub fn check_new(file: &Path) -> Result<(), Failure> {
    if file.exists() {
        return Err(Failure::new("EXISTS", format!("{} exists already", file.display()))
            .hint("choose another --token-file, or remove the file"));
    }
    check_writable(file)
}

/// Rejects a file that cannot be created, before the cluster has a token that no file holds.
fn check_writable(file: &Path) -> Result<(), Failure> {
    // With a slash at the end of `file`, this is in a directory that does not exist.
    let mut probe = file.as_os_str().to_owned();
    probe.push(format!(".{}", std::process::id()));
    let created = std::fs::File::create_new(&probe).and_then(|_| std::fs::remove_file(&probe));
    created.map_err(|error| Failure::io("write", file, &error))
}

/// Writes the token so that only this user can read it.
///
/// # Errors
/// The file cannot be written.
pub fn write(file: &Path, token: &str) -> Result<(), Failure> {
    write_private(file, token).map_err(|error| Failure::new("IO", error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_tls_settings_are_those_of_the_members() {
        let files = |certificate: &str| {
            let (ca, key) = ("/ca.pem".into(), certificate.replace("cert", "key").into());
            Some(TlsFiles { ca, certificate: certificate.into(), key })
        };
        assert_eq!(TlsSection::with(None, true), None, "clear text on loopback");
        assert_eq!(TlsSection::with(files(""), false), None, "the cluster issues the certificates");
        let local = TlsSection::with(files(""), true).unwrap();
        assert_eq!(local.options(), ["--tls-on-loopback"]);
        assert_eq!(toml::to_string(&local).unwrap(), "on_loopback = true\n");
        let own = TlsSection::with(files("/cert.pem"), true).unwrap();
        assert_eq!(own.options()[2..4], ["--tls-certificate", "/cert.pem"]);
        assert!(toml::to_string(&own).unwrap().contains("certificate = \"/cert.pem\"\n"));
    }

    #[test]
    fn token_file_that_cannot_be_written_is_rejected_first() {
        let dir = std::env::temp_dir().join(format!("muster-token-file-{}", std::process::id()));
        let file = dir.join("token");
        assert_eq!(check_new(&file).unwrap_err().code, "IO");
        assert_eq!(check(&file).unwrap_err().code, "IO");
        std::fs::create_dir(&dir).unwrap();
        assert_eq!(check_new(&file), Ok(()));
        std::fs::remove_dir(&dir).expect("the check leaves no file");
    }
}
