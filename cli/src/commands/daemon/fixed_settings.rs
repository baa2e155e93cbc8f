//! The settings that `muster cluster restart` does not change. They decide which data a member has
//! and how others reach it. A valid value can cut it off, and no further restart could repair that.

use crate::config::coordinator::CoordinatorFile;
use std::path::{Path, PathBuf};

const NOT_SET: &str = "not set";

/// The names and values of these settings, always in the same order.
#[derive(Debug)]
pub struct FixedSettings(Vec<(&'static str, String)>);

impl FixedSettings {
    #[must_use]
    pub fn of(settings: &CoordinatorFile) -> Self {
        let (member, store) = (&settings.coordinator, &settings.store);
        let tls = settings.tls.clone().unwrap_or_default();
        let listen = member.listen_name.clone().unwrap_or_else(|| member.listen.to_string());
        Self(vec![
            ("data_dir", path(&member.data_dir)),
            ("listen", text(Some(&listen))),
            ("advertise", text(member.advertise.as_deref())),
            ("store.url", text(store.url.as_deref())),
            ("store.endpoint", text(store.endpoint.as_deref())),
            ("store.region", text(store.region.as_deref())),
            ("store.path_style", store.path_style.unwrap_or(true).to_string()),
            ("tls.ca", path(&tls.ca)),
            ("tls.certificate", path(&tls.certificate)),
            ("tls.on_loopback", tls.on_loopback.to_string()),
        ])
    }

    /// Compares the settings of the running member with those that it would get.
    ///
    /// # Errors
    /// Each setting that differs with both values, and the next step.
    pub fn unchanged_in(&self, next: &Self) -> Result<(), String> {
        let pairs = self.0.iter().zip(&next.0).filter(|(old, new)| old != new);
        let changes: Vec<String> =
            pairs.map(|((name, old), (_, new))| format!("{name} is {old} and would be {new}")).collect();
        if changes.is_empty() {
            return Ok(());
        }
        Err(format!(
            "{}; such a change can cut the member off from the cluster or its data, so undo it, or if you \
             mean it, run `systemctl restart muster-coordinator` on its machine; for a new address or an \
             empty data directory, replace the member",
            changes.join(", ")
        ))
    }
}

fn text(value: Option<&str>) -> String {
    value.filter(|value| !value.is_empty()).map_or_else(|| NOT_SET.to_owned(), |value| format!("{value:?}"))
}

/// A slash at the end is no change.
fn path(value: &Path) -> String {
    let plain = value.components().collect::<PathBuf>().display().to_string();
    text(Some(&plain))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compare(old: &str, new: &str) -> Result<(), String> {
        let of = |file: &str| FixedSettings::of(&toml::from_str::<CoordinatorFile>(file).unwrap());
        of(old).unchanged_in(&of(new))
    }

    #[test]
    fn restart_rejects_settings_that_can_cut_the_member_off() {
        let old = "coordinator.data_dir = '/a'";
        let reason = compare(old, "coordinator.data_dir = '/b'").unwrap_err();
        assert!(reason.starts_with(r#"data_dir is "/a" and would be "/b"; "#), "{reason}");
        assert!(reason.contains("systemctl restart") && reason.contains("replace the member"), "{reason}");
        for (new, change) in [
            ("coordinator.listen = 'h:1'", r#"listen is "127.0.0.1:7070" and would be "h:1"; "#),
            ("coordinator.advertise = 'h:1'", r#"advertise is not set and would be "h:1"; "#),
            ("store.url = 'file:///no'", r#"store.url is not set and would be "file:///no"; "#),
            ("store.region = 'r'", r#"store.region is not set and would be "r"; "#),
            ("tls.ca = '/ca'", r#"tls.ca is not set and would be "/ca"; "#),
            ("tls.on_loopback = true", "tls.on_loopback is false and would be true; "),
        ] {
            let reason = compare("", new).unwrap_err();
            assert!(reason.starts_with(change), "{reason}");
        }
    }

    #[test]
    fn restart_accepts_other_settings_and_other_spellings() {
        let new = "coordinator = { data_dir = '/a/', listen = '127.0.0.1:7070' }\ncluster.staging = true\n\
                   tls.on_loopback = false";
        assert_eq!(compare("coordinator.data_dir = '/a'", new), Ok(()));
    }
}
