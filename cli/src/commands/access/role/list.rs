//! `muster role list`: what each role allows, from the table that the members use.

use muster_client::failure::{DONE, Done};
use muster_client::output::table::Table;
use muster_client::output::{self, OutputArgs};
use muster_model::access::grants::{Grant, Role};
use muster_security::access::{Needs, rule_of_verb, verbs};
use serde_json::{Value, json};

/// Lists the roles and what they allow.
///
/// With --output json also the verbs of each role. `cluster_verbs` need the role in the whole
/// cluster, `verbs` in one namespace.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster role list\n  muster role list --output json")]
pub struct Args {
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// stdout is closed or full.
    pub fn run(self) -> Done {
        if self.output.is_json() {
            let roles: Vec<Value> = Role::ALL.into_iter().map(document).collect();
            output::document(&json!({ "roles": roles }).to_string())?;
            return Ok(DONE);
        }
        let mut table = Table::new(&["ROLE", "~ALLOWS"]);
        for role in Role::ALL {
            table.row([role.as_str().to_owned(), role.about().to_owned()]);
        }
        output::data(&table.render())?;
        Ok(DONE)
    }
}

fn document(role: Role) -> Value {
    let allowed = |for_cluster: bool| -> Vec<&str> {
        let grants = [Grant::everywhere(role)];
        let is_allowed = |verb: &&str| {
            rule_of_verb(verb).is_some_and(|rule| {
                rule.allows(&grants, None) && matches!(rule.needs, Needs::InCluster(_)) == for_cluster
            })
        };
        verbs().filter(is_allowed).collect()
    };
    json!({
        "name": role.as_str(),
        "about": role.about(),
        "verbs": allowed(false),
        "cluster_verbs": allowed(true),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::command;

    #[test]
    fn role_document_lists_the_verbs() {
        let submitter = document(Role::Submitter);
        let has = |field: &str, verb: &str| {
            submitter[field].as_array().is_some_and(|verbs| verbs.iter().any(|known| known == verb))
        };
        assert!(has("verbs", "submit") && has("cluster_verbs", "events"));
        assert!(!has("cluster_verbs", "worker drain") && !has("verbs", "token create"));
    }

    /// The table of the coordinator names the verbs of this program.
    #[test]
    fn role_verbs_exist() {
        let program = command();
        for verb in verbs() {
            let found = verb.split(' ').try_fold(&program, |command, word| command.find_subcommand(word));
            assert!(found.is_some(), "muster {verb}");
        }
    }
}
