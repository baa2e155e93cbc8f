//! How a new context gets the CA of its cluster: as text in the command that `muster token create` prints.
//! Also detects a member that requires TLS, so that no context is written without the CA.

use muster_client::context::{self, Context, TlsFiles};
use muster_client::failure::Failure;
use muster_proto::channel::{CONNECT_TIMEOUT, Tls};
use muster_proto::tls::AuthorityHash;
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::os::unix::fs::DirBuilderExt;

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";
/// Longest value of `--tls-ca-data` that is printed. A bundle of public CAs is longer.
const DATA_MAX: usize = 4096;
/// First byte of a TLS alert, with which a member answers clear text that it does not accept.
const ALERT: u8 = 21;
/// The preface of HTTP/2 with an empty frame of settings. A member that accepts clear text waits for both.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// The command with which a new user gets a context for the same cluster as `own`.
#[must_use]
pub fn command(own: &Context, token_file: &str) -> String {
    let tls = match &own.tls {
        None => String::new(),
        Some(tls) if tls.has_certificate() => {
            " --tls-ca FILE --tls-certificate FILE --tls-key FILE".to_owned()
        }
        Some(tls) => match std::fs::read_to_string(&tls.ca).ok().and_then(|pem| data_of(&pem)) {
            Some(data) => format!(" --tls-ca-data {data}"),
            None => " --tls-ca FILE".to_owned(),
        },
    };
    format!("muster context create --token-file {token_file} --address {}{tls}", own.addresses.join(","))
}

/// The certificates of a PEM file as one word: their Base64, with commas between them.
fn data_of(pem: &str) -> Option<String> {
    let bodies = pem.split(BEGIN).skip(1).filter_map(|rest| rest.split_once(END));
    let bodies: Vec<String> = bodies.map(|(body, _)| body.split_whitespace().collect()).collect();
    Some(bodies.join(",")).filter(|data| (1..=DATA_MAX).contains(&data.len()))
}

fn pem_of(data: &str) -> String {
    let mut lines = Vec::new();
    for body in data.split(',') {
        lines.push(BEGIN.to_owned());
        lines.extend(body.as_bytes().chunks(64).map(|line| String::from_utf8_lossy(line).into_owned()));
        lines.push(END.to_owned());
    }
    format!("{}\n", lines.join("\n"))
}

/// Whether each part of the value is a whole certificate.
fn is_valid(data: &str) -> bool {
    data.split(',').all(|body| {
        let parsed = CertificateDer::from_pem_slice(pem_of(body).as_bytes());
        parsed.is_ok_and(|certificate| RootCertStore::empty().add(certificate).is_ok())
    })
}

/// Writes the value of `--tls-ca-data` to a file beside the contexts.
///
/// # Errors
/// The value is no certificate, or the file cannot be written.
pub fn store(data: &str) -> Result<TlsFiles, Failure> {
    if !is_valid(data) {
        return Err(Failure::usage("the value of --tls-ca-data is not a certificate")
            .hint("copy the whole command that `muster token create` has printed"));
    }
    let dir = context::directory()?;
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir);
    created.map_err(|error| Failure::io("create", &dir, &error))?;
    let ca = dir.join(format!("ca-{}.pem", AuthorityHash::of(data.as_bytes())));
    std::fs::write(&ca, pem_of(data)).map_err(|error| Failure::io("write", &ca, &error))?;
    Ok(TlsFiles::from(&Tls { ca, ..Tls::default() }))
}

/// Whether the first member that answers rejects clear text. `false` if none answers. No token is sent.
#[must_use]
pub fn is_required(addresses: &[String]) -> bool {
    let mut found = addresses.iter().filter_map(|address| address.to_socket_addrs().ok()).flatten();
    found.find_map(|address| first_byte(address).ok()) == Some(ALERT)
}

/// The start of the answer to the preface of HTTP/2.
fn first_byte(address: SocketAddr) -> io::Result<u8> {
    let mut stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
    stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;
    stream.write_all(PREFACE)?;
    let mut first = [0];
    stream.read_exact(&mut first)?;
    Ok(first[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_command_of_a_new_user_contains_the_ca() {
        let ca = std::env::temp_dir().join(format!("muster-ca-data-{}", std::process::id()));
        let data = format!("{},QUJD", "A".repeat(100));
        assert!(!is_valid(&data));
        std::fs::write(&ca, pem_of(&data)).unwrap();
        let mut own = Context { addresses: vec!["a:1".to_owned(), "b:1".to_owned()], ..Context::default() };
        let clear = "muster context create --token-file t --address a:1,b:1";
        assert_eq!(command(&own, "t"), clear);
        own.tls = Some(TlsFiles { ca: ca.clone(), ..TlsFiles::default() });
        assert_eq!(command(&own, "t"), format!("{clear} --tls-ca-data {data}"));
        std::fs::remove_file(&ca).unwrap();
    }
}
