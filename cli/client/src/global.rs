//! The options that all verbs share.

use clap::Args;

/// Options that select the cluster.
#[derive(Debug, Clone, Default, Args)]
pub struct Global {
    /// Context to use instead of the current one [env: MUSTER_CONTEXT].
    #[arg(long, global = true, value_name = "NAME", help_heading = "Connection")]
    pub context: Option<String>,
    /// Members to call instead of those of the context: host:port, separated by commas [env:
    /// MUSTER_ADDRESS]. The token is that of the context, or MUSTER_TOKEN.
    #[arg(long, global = true, value_name = "ADDR,…", value_delimiter = ',', help_heading = "Connection")]
    pub address: Vec<String>,
}
