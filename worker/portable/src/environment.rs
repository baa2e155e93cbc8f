//! The environment of the submitter of a batch job. It can hold keys, so the store has it only encrypted, and the
//! log has only its key. Neither of the two reveals it alone.

use muster_model::jobs::batch::ENVIRONMENT_BYTES;
use muster_model::jobs::slurm::describes_job;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Variables of the client, with which commands in the job reach the same cluster.
const OF_CLIENT: [&str; 5] =
    ["MUSTER_ADDRESS", "MUSTER_CONFIG_DIR", "MUSTER_CONTEXT", "MUSTER_TLS_CA", "MUSTER_TOKEN"];
/// Variables that describe the submitter's machine or process.
const OF_MACHINE: [&str; 6] =
    ["CUDA_VISIBLE_DEVICES", "NVIDIA_VISIBLE_DEVICES", "HOSTNAME", "PWD", "OLDPWD", "_"];

/// Whether a job gets this variable of its submitter.
#[must_use]
pub fn travels(name: &str) -> bool {
    let is_reserved = ["MUSTER_", "CUDA_MPS_"].iter().any(|start| name.starts_with(start));
    let is_valid = !name.is_empty() && !name.contains(['=', '\0']);
    is_valid
        && !OF_MACHINE.contains(&name)
        && (!is_reserved || OF_CLIENT.contains(&name))
        && (!describes_job(name) || describes_index(name))
}

/// Whether a variable describes the indices of an array. Users set these to run one index as a job without an array.
/// An array replaces them.
#[must_use]
pub fn describes_index(name: &str) -> bool {
    name.starts_with("SLURM_ARRAY_TASK_") && describes_job(name)
}

fn cipher(key: &blake3::Hash) -> Option<(LessSafeKey, Nonce)> {
    let key = LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key.as_bytes()).ok()?);
    // Each key encrypts only one text.
    Some((key, Nonce::assume_unique_for_key([0; 12])))
}

/// Encrypts variables, and returns the bytes and their key. A repeated request gives the same result.
///
/// # Errors
/// They are too large. The message has no value.
pub fn seal(variables: &[(String, String)], request_id: &str) -> Result<(Vec<u8>, String), String> {
    let mut bytes = postcard::to_vec(variables).map_err(|error| error.to_string())?;
    let largest = variables.iter().max_by_key(|(_, value)| value.len());
    if let Some((name, value)) = largest
        .filter(|(name, value)| bytes.len() > ENVIRONMENT_BYTES || name.len() + value.len() + 2 > 128 << 10)
    {
        return Err(format!(
            "the environment has {} bytes, and its largest variable {name} has {}; allowed are 1 MiB and 128 KiB",
            bytes.len(),
            value.len()
        ));
    }
    let secret = blake3::derive_key("muster environment of a batch job", request_id.as_bytes());
    let key = blake3::keyed_hash(&secret, &bytes);
    let sealed = cipher(&key)
        .and_then(|(key, nonce)| key.seal_in_place_append_tag(nonce, Aad::empty(), &mut bytes).ok());
    sealed
        .map(|()| (bytes, key.to_hex().to_string()))
        .ok_or_else(|| "cannot encrypt the environment".to_owned())
}

/// Decrypts the variables in a file.
///
/// # Errors
/// The file is missing or has another key.
pub fn open(file: &Path, key: &str) -> Result<Vec<(String, String)>, String> {
    let read = || {
        let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
        let file = std::fs::File::options().read(true).custom_flags(flags).open(file).ok()?;
        let mut bytes = Vec::new();
        file.take(2 * ENVIRONMENT_BYTES as u64).read_to_end(&mut bytes).ok()?;
        let (key, nonce) = cipher(&blake3::Hash::from_hex(key).ok()?)?;
        postcard::from_bytes::<Vec<(String, String)>>(
            key.open_in_place(nonce, Aad::empty(), &mut bytes).ok()?,
        )
        .ok()
    };
    let mut variables =
        read().ok_or("cannot decrypt the environment of the submitter; submit the script again")?;
    // The client can send anything.
    variables.retain(|(name, _)| travels(name));
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_environment_is_only_readable_with_its_key() {
        let variables = [("KEY", "furlongs"), ("MUSTER_ENGINE", "podman"), ("SLURM_STEP_ID", "0")];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let (bytes, key) = seal(&variables, "a").unwrap();
        assert!(!String::from_utf8_lossy(&bytes).contains("furlongs"));
        assert_eq!(seal(&variables, "a").unwrap().1, key);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        assert_eq!(open(file.path(), &key).unwrap(), variables[..1]);
        assert!(open(file.path(), &seal(&variables, "b").unwrap().1).is_err());
        let error = seal(&[("BIG".to_owned(), "x".repeat(200_000))], "a").unwrap_err();
        assert!(error.contains("BIG has 200000"), "{error}");
    }
}
