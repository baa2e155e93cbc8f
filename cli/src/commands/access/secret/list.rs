//! `muster secret list`: the secrets without their values.

use clap::builder::NonEmptyStringValueParser;
use muster_client::failure::Done;
use muster_client::global::Global;
use muster_client::output::table::Table;
use muster_client::output::{self, OutputArgs, time};
use muster_client::view;
use muster_documents::{SecretDoc, SecretsDoc};
use muster_proto::api::ListSecretsRequest;

/// Lists the secrets of your namespaces. No command shows their values.
///
/// VERSION counts the values that were set. JOBS are the services and unfinished jobs that use the secret.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  muster secret list --namespace vision")]
pub struct Args {
    /// Only secrets of this namespace.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    namespace: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// No coordinator is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let request = ListSecretsRequest { namespace: self.namespace };
        view::print(
            global,
            self.output,
            async |api| api.secrets.list(request.clone()).await,
            |doc: &SecretsDoc| {
                if let Some(warning) = unreadable(&doc.secrets) {
                    output::talk(&warning);
                }
                table(&doc.secrets, time::now_ms())
            },
        )
        .await
    }
}

/// Names the secrets whose values are lost.
fn unreadable(secrets: &[SecretDoc]) -> Option<String> {
    let lost = secrets.iter().filter(|secret| !secret.readable);
    let names: Vec<&str> = lost.map(|secret| secret.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!(
            "warning: the cluster was restored without its recovery key, so set these secrets again: {}",
            names.join(", ")
        )
    })
}

fn table(secrets: &[SecretDoc], now_ms: i64) -> String {
    let mut table = Table::new(&["SECRET", "=NAMESPACE", ">VERSION", ">AGE", "SET BY", "~JOBS"]);
    for secret in secrets {
        let services = secret.services.iter().map(|name| format!("service {name}"));
        let jobs: Vec<String> = services.chain(secret.jobs.iter().map(ToString::to_string)).collect();
        table.row([
            secret.name.clone(),
            secret.namespace.clone(),
            secret.version.to_string(),
            time::ago_cell(&secret.changed, now_ms),
            secret.changed_by.clone(),
            jobs.join(", "),
        ]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_table_names_the_jobs_that_use_a_secret() {
        let token = SecretDoc {
            name: "HF_TOKEN".into(),
            namespace: "vision".into(),
            version: 2,
            changed: "1970-01-01T00:00:00Z".into(),
            changed_by: "ann".into(),
            readable: true,
            jobs: vec![7, 12],
            services: vec!["web".into()],
        };
        let expected = "\
            SECRET    NAMESPACE  VERSION  AGE  SET BY  JOBS\n\
            HF_TOKEN  vision           2   5m  ann     service web, 7, 12\n";
        assert_eq!(table(std::slice::from_ref(&token), 300_000), expected);
        assert_eq!(unreadable(std::slice::from_ref(&token)), None);
        let lost = SecretDoc { readable: false, ..token };
        assert!(unreadable(&[lost]).is_some_and(|warning| warning.ends_with(": HF_TOKEN")));
    }
}
