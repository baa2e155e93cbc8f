//! Tests of the drivers against their providers. AWS: moto, an independent implementation, and the
//! project's own emulator for what moto lacks (hooks, size limits, signatures, faults). Google
//! Cloud and Azure: emulators. Also programs, servers over real HTTP, and a real Slurm.

mod aws_emulator;
mod aws_moto;
mod azure;
mod exec;
mod faults;
mod gcp;
mod slurm;
mod slurm_cluster;
mod webhook;
mod webhook_server;

use muster_drivers::{Driver, DriverConfig, DriverError};
use serde_json::{Value, json};
use std::io::Write;
use std::sync::Arc;

/// The driver of a pool with this configuration.
pub fn driver(table: Value) -> Arc<dyn Driver> {
    let config: DriverConfig = serde_json::from_value(table).unwrap();
    muster_drivers::open(&config, "gpu").unwrap().unwrap()
}

/// An AWS key in a credentials file.
pub struct Key {
    pub file: tempfile::NamedTempFile,
    pub id: String,
    pub secret: String,
}

impl Key {
    pub fn new(id: &str, secret: &str) -> Self {
        let key =
            Self { file: tempfile::NamedTempFile::new().unwrap(), id: id.into(), secret: secret.into() };
        key.write();
        key
    }

    pub fn write(&self) {
        let text =
            format!("[default]\naws_access_key_id = {}\naws_secret_access_key = {}\n", self.id, self.secret);
        let mut file = std::fs::File::create(self.file.path()).unwrap();
        file.write_all(text.as_bytes()).unwrap();
    }

    /// The driver of the group `gpu` at this endpoint, with this key.
    pub fn asg(&self, endpoint: &str, hook: &str) -> Arc<dyn Driver> {
        driver(json!({
            "kind": "aws-asg", "group": "gpu", "region": "eu-west-1", "endpoint": endpoint, "lifecycle_hook": hook,
            "credentials_file": self.file.path(),
        }))
    }
}

/// The driver of the pool `spot`, from the text of a configuration file.
fn open(toml: &str) -> Result<Arc<dyn Driver>, DriverError> {
    let config: DriverConfig = toml::from_str(toml).unwrap_or_else(|error| panic!("{error}\n{toml}"));
    muster_drivers::open(&config, "spot").map(|driver| driver.expect("a kind that is not `none`"))
}
