//! `muster dashboard`: a one-time link that signs a browser in.

use super::access::login::browser;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::jobs::job_name;
use muster_client::output::{self, OutputArgs};
use muster_client::{Client, context, parse};
use muster_documents::DashboardLinkDoc;
use muster_proto::api::ListRequest;

/// Prints a link to the dashboard, and opens it if this machine has a browser.
///
/// The link signs you in with the roles of your token. It works once, within 15 minutes, and with
/// the address of any member.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster dashboard\n  muster dashboard 42 --no-browser")]
pub struct Args {
    /// The job whose page is opened: its ID, its name, or `last`.
    #[arg(value_name = "ID")]
    job: Option<String>,
    /// Only print the link.
    #[arg(long)]
    no_browser: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// A link to the member that answers.
///
/// # Errors
/// The token is not valid, or no member is reachable.
pub async fn link(client: &mut Client, has_tls: bool) -> Result<DashboardLinkDoc, Failure> {
    let json = client.call(async |api| api.access.dashboard_link(ListRequest::default()).await).await?.json;
    let link: DashboardLinkDoc = parse(&json)?;
    let scheme = if has_tls { "https" } else { "http" };
    Ok(DashboardLinkDoc { url: format!("{scheme}://{}{}", client.address(), link.url), ..link })
}

impl Args {
    /// # Errors
    /// The token is not valid, no job has the name, or no member is reachable.
    pub async fn run(self, global: &Global) -> Done {
        let has_tls = context::resolve(global)?.tls.is_some();
        let mut client = Client::new(global)?;
        let mut link = link(&mut client, has_tls).await?;
        if let Some(id) = &self.job {
            let Ok(job) = job_name::resolve(&mut client, id).await?.parse::<u64>() else {
                return Err(Failure::usage(format!("{id:?} is not the ID or the name of a job"))
                    .hint("name a whole job; its page has links to its tasks"));
            };
            link.url += &format!("&to=/jobs/{job}");
        }
        if self.output.is_json() {
            output::document(&serde_json::json!(link).to_string())?;
            return Ok(DONE);
        }
        output::data(&link.url)?;
        if !self.no_browser && browser::is_here() {
            browser::open(&link.url);
        }
        output::talk("the link works once, within 15 minutes");
        Ok(DONE)
    }
}
