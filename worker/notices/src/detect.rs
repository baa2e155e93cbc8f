//! Detects the cloud provider from the machine's firmware. This sends no network requests, so a
//! machine outside of a cloud never waits for a metadata service.

use crate::config::NoticeConfig;
use muster_model::workers::notice::NoticeSource;
use std::path::Path;

/// The chassis asset tag of Azure machines. Other machines of the same vendor are on-premises.
const AZURE_TAG: &str = "7783-7084-3265-9085-8269-3286-77";

/// The notice sources of this machine: the configured ones, else the detected ones.
#[must_use]
pub fn sources(config: &NoticeConfig) -> Vec<NoticeSource> {
    sources_under(config, Path::new("/"))
}

fn sources_under(config: &NoticeConfig, root: &Path) -> Vec<NoticeSource> {
    let mut sources = match &config.sources {
        Some(listed) => listed.clone(),
        None => {
            let systemd = is_systemd(root).then_some(NoticeSource::Systemd);
            let file = config.file.is_some().then_some(NoticeSource::File);
            cloud(root).into_iter().chain(systemd).chain(file).collect()
        }
    };
    sources.sort_unstable();
    sources.dedup();
    sources
}

/// The cloud provider of the machine.
fn cloud(root: &Path) -> Option<NoticeSource> {
    let firmware = |name: &str| {
        let text = std::fs::read_to_string(root.join("sys/class/dmi/id").join(name)).unwrap_or_default();
        text.trim().to_owned()
    };
    let is_amazon = |name| firmware(name).to_ascii_lowercase().contains("amazon");
    // On Xen, the vendor is `Xen`, so the firmware's vendor and version are checked too.
    if is_amazon("sys_vendor") || is_amazon("bios_vendor") || is_amazon("bios_version") {
        Some(NoticeSource::Aws)
    } else if firmware("sys_vendor") == "Google" || firmware("product_name") == "Google Compute Engine" {
        Some(NoticeSource::Gcp)
    } else if firmware("chassis_asset_tag") == AZURE_TAG {
        Some(NoticeSource::Azure)
    } else {
        None
    }
}

/// Whether systemd manages the machine and its system bus is available.
fn is_systemd(root: &Path) -> bool {
    root.join("run/systemd/system").is_dir() && root.join("run/dbus/system_bus_socket").exists()
}

#[cfg(test)]
mod tests {
    use super::*;
    use NoticeSource::{Aws, Azure, File, Gcp, Systemd};

    fn machine(facts: &[(&str, &str)]) -> Vec<NoticeSource> {
        let root = tempfile::tempdir().unwrap();
        let dmi = root.path().join("sys/class/dmi/id");
        std::fs::create_dir_all(&dmi).unwrap();
        for (name, text) in facts {
            std::fs::write(dmi.join(name), format!("{text}\n")).unwrap();
        }
        sources_under(&NoticeConfig::default(), root.path())
    }

    #[test]
    fn cloud_provider_is_detected_from_firmware() {
        assert_eq!(machine(&[("sys_vendor", "Amazon EC2"), ("product_name", "p4d.24xlarge")]), [Aws]);
        assert_eq!(machine(&[("sys_vendor", "Xen"), ("bios_version", "4.11.amazon")]), [Aws]);
        assert_eq!(machine(&[("sys_vendor", "Google"), ("product_name", "Google Compute Engine")]), [Gcp]);
        let azure = [("sys_vendor", "Microsoft Corporation"), ("chassis_asset_tag", AZURE_TAG)];
        assert_eq!(machine(&azure), [Azure]);
        // An on-premises Hyper-V machine belongs to no cloud. Neither does a machine without
        // firmware data.
        assert_eq!(
            machine(&[("sys_vendor", "Microsoft Corporation"), ("product_name", "Virtual Machine")]),
            []
        );
        assert_eq!(machine(&[]), []);
    }

    #[test]
    fn notice_sources_use_the_configured_list_if_set() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("run/systemd/system")).unwrap();
        std::fs::create_dir_all(root.path().join("run/dbus")).unwrap();
        std::fs::write(root.path().join("run/dbus/system_bus_socket"), "").unwrap();
        let with = |config: NoticeConfig| sources_under(&config, root.path());
        let file = NoticeConfig { file: Some("/x".into()), ..NoticeConfig::default() };
        assert_eq!(with(file), [Systemd, File]);
        let listed = |sources: &[NoticeSource]| NoticeConfig {
            sources: Some(sources.to_vec()),
            ..NoticeConfig::default()
        };
        assert_eq!(with(listed(&[Gcp, Aws, Gcp])), [Aws, Gcp]);
        assert_eq!(with(listed(&[])), []);
    }
}
