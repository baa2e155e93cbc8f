//! `muster context create`: writes the context of a cluster, with the token of a user or from the data
//! directory of a member.

use super::{trust, written};
use muster_client::context::{Context, Contexts, TlsArgs, TlsFiles, is_local};
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::{first_admin, output};
use muster_proto::channel::Tls;
use muster_security::Secrets;
use muster_security::access::user_token;
use muster_security::authority::Files;
use std::path::{Path, PathBuf};

/// Writes a context, which stores the addresses and the token of a cluster.
///
/// With --token-file for the token that an admin has created for you. With --from-data-dir on the
/// machine of a member, for example after the context of the first user was lost: it reads the secret
/// of the member, so it must run as its user or as root. --address gives the members to call, --context
/// the name.
///
/// A new token replaces the one that the same user has for this cluster. With --context, it replaces that of
/// any user in this context. The context of another cluster is never changed.
///
/// --restore-admin is the way back if the last token of an admin is lost: the user `admin`, whose token
/// --from-data-dir writes, gets the role again.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster context create --token-file ann-token --address 10.0.0.1:7070\n  muster context create --from-data-dir /var/lib/muster/coordinator --address 10.0.0.1:7070"
)]
pub struct Args {
    /// Data directory of a member.
    #[arg(long, value_name = "DIR", required_unless_present = "token_file")]
    from_data_dir: Option<PathBuf>,
    /// File with a token from `muster token create`.
    #[arg(long, value_name = "FILE", conflicts_with = "from_data_dir")]
    token_file: Option<PathBuf>,
    /// Give the user `admin` its role back, if it was removed.
    #[arg(long, requires = "from_data_dir")]
    restore_admin: bool,
    /// CA of the cluster as text, from the command that `muster token create` prints.
    #[arg(long, value_name = "TEXT", conflicts_with = "tls_ca")]
    tls_ca_data: Option<String>,
    #[command(flatten)]
    tls: TlsArgs,
}

impl Args {
    /// # Errors
    /// The token cannot be read, or the context cannot be written.
    pub async fn run(self, global: &Global) -> Done {
        let token = match (&self.token_file, &self.from_data_dir) {
            (Some(file), _) => token_in(file)?,
            (None, Some(dir)) => secrets(dir)?.user_token(),
            (None, None) => return Err(Failure::usage("the token is missing").hint("add --token-file FILE")),
        };
        if global.address.is_empty() {
            return Err(Failure::usage("the address of a member is missing").hint("add --address HOST:PORT"));
        }
        let tls = self.tls_for(&global.address)?;
        let context = Context { addresses: global.address.clone(), token, tls };
        if let Some(dir) = self.from_data_dir.as_deref().filter(|_| self.restore_admin) {
            // A member proves with its own certificate what it is.
            let files = context.tls.as_ref().map(Tls::from).unwrap_or_default();
            let tls = Tls { machine: Some(Files::new(dir).machine()), ..files };
            let token = secrets(dir)?.cluster.member_token();
            let was_lost = first_admin::restore(&context.addresses, &token, &tls).await?;
            output::talk(if was_lost {
                "user `admin` is an admin again"
            } else {
                "user `admin` is an admin already"
            });
            if was_lost {
                output::talk(
                    "warning: earlier copies of the token of `admin` are valid again; if one may be stolen, \
                     replace the secret: muster cluster secure cluster-secret --recovery-key FILE",
                );
            }
        }
        output::talk(&written::write(global.context.as_deref(), context)?.line());
        Ok(DONE)
    }

    /// The certificates for the members at these addresses. `None` if they need none.
    fn tls_for(&self, addresses: &[String]) -> Result<Option<TlsFiles>, Failure> {
        if let Some(data) = &self.tls_ca_data {
            return trust::store(data).map(Some);
        }
        let own = self.from_data_dir.as_deref().and_then(own_tls);
        // Members answer on loopback without TLS, unless their operator has changed that.
        let is_remote = !addresses.iter().all(|at| is_local(at));
        let given = self.tls.files()?.or_else(|| own.clone().filter(|_| is_remote));
        if given.is_some() || !trust::is_required(addresses) {
            return Ok(given);
        }
        let same = Contexts::load()?.contexts.into_values();
        let mut same = same.filter(|known| known.addresses.iter().any(|at| addresses.contains(at)));
        let known = same.find_map(|known| known.tls);
        // The certificates of an operator have another CA than the one in the data directory.
        let found = known.clone().filter(TlsFiles::has_certificate).or(own).or(known);
        found.map(Some).ok_or_else(|| {
            Failure::usage("the members require TLS, and the CA of the cluster is missing").hint(
                "run the whole command that `muster token create` has printed, or add --tls-ca FILE with a \
                 copy of DIR/tls/ca.pem of a member",
            )
        })
    }
}

/// The certificates for the member with this data directory. `None` if it answers without TLS: then it has no
/// certificate of its own, although its cluster has a CA.
fn own_tls(dir: &Path) -> Option<TlsFiles> {
    let files = Files::new(dir);
    let serves_tls = files.machine().exists() && files.ca().exists();
    serves_tls.then(|| TlsFiles::from(&Tls { ca: files.ca(), ..Tls::default() }))
}

fn token_in(file: &Path) -> Result<String, Failure> {
    let text = std::fs::read_to_string(file).map_err(|error| Failure::io("read", file, &error))?;
    let token = text.trim();
    if user_token::parse(token).is_none() {
        let message = format!("{} does not contain the token of a user", file.display());
        return Err(Failure::new("BAD_TOKEN", message).hint(
            "an admin creates one with `muster token create --user NAME --role ROLE --token-file FILE`",
        ));
    }
    Ok(token.to_owned())
}

/// The secrets of a member, from which the token of the first user follows.
fn secrets(dir: &Path) -> Result<Secrets, Failure> {
    let secrets = Secrets::load(dir).map_err(|error| {
        Failure::new("IO", error.to_string()).hint("run this as the user of the member, or as root")
    })?;
    secrets.ok_or_else(|| {
        Failure::new("NOT_FOUND", format!("{} does not contain a member", dir.display()))
            .hint("--from-data-dir is the --data-dir of `muster coordinator`")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_from_a_data_directory_uses_tls_if_the_member_has_a_certificate() {
        let dir = std::env::temp_dir().join(format!("muster-own-tls-{}", std::process::id()));
        let files = Files::new(&dir);
        std::fs::create_dir_all(files.ca().parent().unwrap()).unwrap();
        std::fs::write(files.ca(), "").unwrap();
        assert!(own_tls(&dir).is_none(), "a member on loopback");
        std::fs::write(files.machine(), "").unwrap();
        assert!(own_tls(&dir).is_some());
        std::fs::remove_dir_all(&dir).unwrap();
    }
}
