//! The configuration of an Auto Scaling group.

use muster_model::values::duration::Millis;
use serde::Deserialize;
use std::path::PathBuf;

/// `driver = { kind = "aws-asg", group = "gpu-spot", region = "eu-west-1" }`.
///
/// The configuration never contains credentials. Without `credentials_file`, the driver searches
/// where AWS's own tools do: environment, shared files, web identity, role of the container or
/// instance. `HTTPS_PROXY` and `NO_PROXY` apply.
///
/// The role or key needs these permissions, all with the prefix `autoscaling:`. For the group:
/// `SetDesiredCapacity`, `TerminateInstanceInAutoScalingGroup`, `SetInstanceProtection`,
/// `RecordLifecycleActionHeartbeat` and `CompleteLifecycleAction`. For all resources, because AWS
/// cannot restrict them: `DescribeAutoScalingGroups`, `DescribeAutoScalingInstances`,
/// `DescribeLifecycleHooks` and `DescribeScalingActivities`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AwsAsgConfig {
    /// Name of the Auto Scaling group.
    pub group: String,
    /// For example `eu-west-1`.
    pub region: String,
    /// Endpoint of another service with the Auto Scaling API, as in `http://127.0.0.1:5000`. If
    /// empty, that of AWS.
    #[serde(default)]
    pub endpoint: String,
    /// Termination hook that the driver holds and completes. If empty, all termination hooks of the
    /// group, so set it if other tools use hooks there.
    #[serde(default)]
    pub lifecycle_hook: String,
    /// File in the format of `~/.aws/credentials`. It is read again when AWS rejects the key. If
    /// empty, see above.
    #[serde(default)]
    pub credentials_file: PathBuf,
    /// Profile in the credentials file or the shared files. If empty, `AWS_PROFILE` or `default`.
    #[serde(default)]
    pub profile: String,
    /// Time limit for one call, including a request for credentials if one is needed.
    #[serde(default = "timeout")]
    pub timeout: Millis,
}

/// AWS answers in well under a second. The description of the largest groups (a few thousand
/// instances) takes a few seconds.
fn timeout() -> Millis {
    Millis(20_000)
}

impl AwsAsgConfig {
    /// Identifies the group. Two pools with the same key would share it.
    pub(crate) fn key(&self) -> String {
        format!("aws-asg {} {} {}", self.endpoint.trim_end_matches('/'), self.region, self.group)
    }

    /// Name of the call and the group, for messages.
    pub(super) fn what(&self, call: &str) -> String {
        format!("{call} of aws-asg group \"{}\" in {}", self.group, self.region)
    }
}

#[cfg(test)]
mod tests {
    use crate::DriverConfig;

    #[test]
    fn aws_config_accepts_known_fields_only() {
        let read = |text: &str| serde_json::from_str::<DriverConfig>(text);
        let config =
            read(r#"{"kind": "aws-asg", "group": "gpu", "region": "eu-west-1", "endpoint": "http://a/"}"#);
        let same = read(
            r#"{"kind": "aws-asg", "group": "gpu", "region": "eu-west-1", "endpoint": "http://a", "profile": "p"}"#,
        );
        let key = config.unwrap().group_key();
        assert!(key.is_some() && key == same.unwrap().group_key());
        for bad in [
            r#"{"kind": "aws-asg", "group": "gpu"}"#,
            r#"{"kind": "aws-asg", "group": "gpu", "region": "r", "secret": "s"}"#,
        ] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}
