//! `[notice]`: sources of preemption notices. `muster dev` has these settings too.

use super::flags::Settings;
use super::setting::{Section, Setting, list, switch, text};
use muster_notices::NoticeConfig;
use serde::Deserialize;

/// The only worker settings that `muster dev` reads.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NoticeSection {
    pub notice: NoticeConfig,
}

impl Settings for NoticeSection {
    const COMMAND: &'static str = "dev";
    const SECTIONS: &'static [Section] = &[Section {
        heading: NOTICE.heading,
        // `muster dev` detects no sources, because no provider reclaims a developer's machine.
        settings: &settings("`file` if notice.file is set, else none"),
    }];
}

pub const NOTICE: Section =
    Section { heading: Some("Preemption notices"), settings: &settings("detected from the machine") };

/// The settings. `sources` describes the default of the first one.
const fn settings(sources: &'static str) -> [Setting; 10] {
    [
        list("notice.sources", "--notice-sources LIST")
            .example("aws,systemd")
            .default_is(sources)
            .help("List of `aws`, `gcp`, `azure`, `systemd`, `file` and `sigterm`; empty for none"),
        text("notice.aws_endpoint", "--notice-aws-endpoint URL")
            .default("http://169.254.169.254")
            .help("Metadata service of AWS; `{worker}` is replaced by the worker's name"),
        text("notice.gcp_endpoint", "--notice-gcp-endpoint URL")
            .default("http://metadata.google.internal")
            .help("Metadata service of Google Cloud; `{worker}` as above"),
        text("notice.azure_endpoint", "--notice-azure-endpoint URL")
            .default("http://169.254.169.254")
            .help("Metadata service of Azure; `{worker}` as above"),
        text("notice.file", "--notice-file FILE")
            .example("/run/muster/preemption-notice")
            .help("File that announces a preemption as soon as it exists; `{worker}` as above"),
        text("notice.rebalance", "--notice-rebalance ACTION")
            .default("drain")
            .help("Response to a rebalance recommendation of AWS: `drain` or `ignore`"),
        text("notice.gcp_notice", "--notice-gcp-notice DURATION")
            .default("30s")
            .help("Time from a preemption notice of Google Cloud until the machine stops"),
        text("notice.gcp_maintenance_notice", "--notice-gcp-maintenance-notice DURATION")
            .default("5m")
            .help("The same for host maintenance whose start Google Cloud does not publish"),
        text("notice.azure_freeze", "--notice-azure-freeze ACTION")
            .default("ignore")
            .help("Response to a pause of an Azure machine for some seconds: `drain` or `ignore`"),
        switch("notice.azure_acknowledge", "--notice-azure-acknowledge BOOL")
            .default("true")
            .help("Whether to approve a preemption on Azure as soon as no task runs on the machine"),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::setting::Unset;

    #[test]
    fn notice_sources_of_dev_have_their_own_default() {
        let default = |section: &Section| section.settings[0].unset;
        assert_eq!(default(&NOTICE), Unset::Described("detected from the machine"));
        let dev = Unset::Described("`file` if notice.file is set, else none");
        assert_eq!(default(&NoticeSection::SECTIONS[0]), dev);
    }
}
