//! What keeps a training running: its measurements, the verdicts about it, and the settings for both.

pub mod bearing;
pub mod collectives;
pub mod copies;
pub mod culprit;
pub mod early;
pub mod evidence;
pub mod first_failure;
pub mod grade;
pub mod group;
pub mod guard;
pub mod lineage;
pub mod mobility;
pub mod moves;
pub mod pace;
pub mod peers;
pub mod protection;
pub mod quiet;
pub mod restoring;
pub mod seating;
pub mod setback;
pub mod slow_start;
pub mod stall;
pub mod straggler;
pub mod timesheet;
pub mod verdict;
pub mod vitals;
