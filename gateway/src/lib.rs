//! The gateway passes the requests of clients on to the replicas of services. Members only give it a
//! table of the replicas and take its reports, so it goes on without them.
//!
//! Each of its threads has a runtime and connections to replicas of its own. A request stays on one
//! thread, and shares only the short lock of its service with the others.
//!
//! | module | purpose |
//! |---|---|
//! | `config`, `run`, `gateway` | settings, start and stop, and what all tasks share |
//! | `members`, `contact`, `confirmation` | the table, its copy on disk, and reports; whether it is stale |
//! | `listen`, `clients`, `tls` | ports, and the connections of clients with their limits |
//! | `dispatch`, `headers` | which service or route a request means, and its headers |
//! | `claims` | which host names and ports services may have |
//! | `keys`, `paths`, `routes` | limits for each client, allowed paths, tiers and usage |
//! | `table`, `balancer`, `replicas` | services; waiting requests and counts; the choice of a replica |
//! | `proxy`, `upload`, `answer`, `tunnel` | a request with its retries, its two bodies, and upgrades |
//! | `events`, `recent` | errors in streams of events; how the last calls of a replica have ended |
//! | `capture`, `window` | samples of requests with their answers; the calls of the last minutes |
//! | `unreported` | the use on disk that the members do not have yet |
//! | `endpoint`, `knock`, `socket` | the connections to one replica, also to a closed port; writes to any socket |
//! | `body`, `refusal`, `metrics` | bodies, the gateway's own errors, and `/metrics` |

mod answer;
mod balancer;
mod body;
mod capture;
mod claims;
mod clients;
mod config;
mod confirmation;
mod contact;
mod dispatch;
mod endpoint;
mod events;
mod gateway;
mod headers;
mod keys;
mod knock;
mod listen;
mod members;
mod metrics;
mod paths;
mod proxy;
mod recent;
mod refusal;
mod replicas;
mod routes;
pub mod run;
mod socket;
mod table;
mod tls;
mod tunnel;
mod unreported;
mod upload;
mod window;

pub use claims::Claims;
pub use config::{Captured, Cluster, ClusterError, Config, Rejected};
pub use futures::future::BoxFuture;
pub use members::TABLE_FILE;
pub use run::{StartError, run};
pub use tls::{Tls, TlsError};
