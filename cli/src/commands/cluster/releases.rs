//! Warns if this program and a member are more than one release apart. Only the status names the version of a
//! member, so other verbs cannot warn without a further call.

use muster_client::output;
use muster_model::compat::version::{LAST_RELEASE, is_too_old, program_name};

const OWN: &str = env!("CARGO_PKG_VERSION");

/// Prints the warning for the member that has answered with this version, if there is one.
pub fn warn_of_distance(member: &str) {
    if let Some(warning) = warning(OWN, member) {
        output::talk(&warning);
    }
}

fn warning(own: &str, member: &str) -> Option<String> {
    let name = program_name(member);
    if is_too_old(member) {
        return Some(format!(
            "warning: the member runs version {name}, and this client needs {LAST_RELEASE} or later; commands may \
             fail or ignore options\nhint: upgrade the cluster, or use `muster` {name} until then"
        ));
    }
    (minor(member)? > minor(own)? + 1).then(|| {
        format!(
            "warning: this client has version {own}, which members of {name} no longer support\n\
             hint: install `muster` {name}"
        )
    })
}

fn minor(version: &str) -> Option<u32> {
    version.split('.').nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_warning_needs_more_than_one_release_between_client_and_member() {
        assert_eq!(["0.6.0", "0.7.3", "0.8.0"].map(|member| warning("0.7.0", member)), [None, None, None]);
        for (member, hint) in [
            ("", "use `muster` 0.1.0 until then"),
            ("0.5.0", "use `muster` 0.5.0 until then"),
            ("0.9.0", "install `muster` 0.9.0"),
        ] {
            assert!(warning("0.7.0", member).is_some_and(|text| text.ends_with(hint)), "{member}");
        }
    }
}
