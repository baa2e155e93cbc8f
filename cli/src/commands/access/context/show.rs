//! `muster context show [NAME]`.

use muster_client::context::{Contexts, env};
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output::{self, OutputArgs};
use serde_json::json;

/// Shows a context, by default the current one. The token is only printed with --token.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster context show\n  token=$(muster context show --token)")]
pub struct Args {
    /// Name of the context.
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// Print only the user token, for REST calls.
    #[arg(long, conflicts_with = "output")]
    token: bool,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    /// # Errors
    /// The context does not exist, or has no token.
    pub fn run(self, global: &Global) -> Done {
        let contexts = Contexts::load()?;
        let asked = self.name.or_else(|| global.context.clone()).or_else(|| env("MUSTER_CONTEXT"));
        let name = asked.or_else(|| contexts.current.clone()).ok_or_else(|| {
            Failure::new("NO_CONTEXT", "there is no current context")
                .hint("`muster dev` writes one; `muster context list` shows all")
        })?;
        let context = contexts.named(&name)?;
        if self.token {
            if context.token.is_empty() {
                return Err(Failure::new("NO_TOKEN", format!("context `{name}` has no token"))
                    .hint("add a line `token = \"…\"` to it in contexts.toml"));
            }
            output::data(&context.token)?;
        } else if self.output.is_json() {
            let document = json!({"name": name, "addresses": context.addresses, "tls": context.tls.is_some(), "current": contexts.current.as_ref() == Some(&name)});
            output::document(&document.to_string())?;
        } else {
            let tls = if context.tls.is_some() { ", TLS" } else { "" };
            output::data(&format!("{name}: {}{tls}", context.addresses.join(", ")))?;
        }
        Ok(DONE)
    }
}
