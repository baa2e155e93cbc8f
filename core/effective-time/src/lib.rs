//! Where the time of a training went: its effective part, its interruptions and their cost. Pure functions of the
//! state and of ended attempts. Out of scope: reading these attempts from disk, which `api` does.
//!
//! | module | content |
//! |---|---|
//! | [`index`] | the document for the attempts of one index |
//! | [`groups`] | the document for all indices of a group, with one cause for each interruption |
//! | `peer_work` | what the other attempts of a group mean for the time of one |
//! | [`silences`] | the times for which workers were lost before they returned |
//! | [`untimed`] | the work during a failover, which the ticks of the log lack |

pub mod groups;
pub mod index;
mod peer_work;
pub mod silences;
pub mod untimed;
