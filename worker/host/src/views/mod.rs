//! Gives an attempt cached trees without a copy: an overlay is mounted on its directory, the root.
//!
//! The root is also the upper layer. It therefore keeps all that is written, with or without the mount, and a program
//! can rename and link between its workdir, inputs and outputs, which two mounts would refuse. The lower layers are
//! directories of the cache, mapped to the user of the attempt. Out of scope: their content (`muster_blobs`).
//!
//! All functions block.

mod crossing;
#[cfg_attr(not(target_os = "linux"), path = "unsupported.rs")]
mod kernel;
mod layers;
mod mounting;
mod probe;

pub use crossing::{beneath, hard_link, is_view, rename, written};
pub use layers::{files_of, lay_over, lies_over};
pub use mounting::{
    Durability, FOLDER_PATH_MAX, LAYERS_MAX, Owner, View, ViewedTree, check, record_of, remove, restore,
};
pub use probe::{ProbeFault, has_mounts_of_parent, probe, sees_mounts};
