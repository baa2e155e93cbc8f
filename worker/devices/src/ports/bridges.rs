//! Finds the cards through which an HGX B200 or B300 manages its own NVLink switches. Their ports are
//! active InfiniBand ports, but reach no other machine, and a read of their counters logs a kernel error.

use super::sysfs::text;
use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Their `board_id`, which every user can read.
const BOARD: &str = "MT_0000001121";
/// Their mark in the product data of PCI, which only root can read.
const MARK: &[u8] = b"SMDL=SW_MNG";
/// The limit of PCI for that data, in bytes.
const PRODUCT_DATA_MAX: u64 = 32 << 10;

/// The cards of a machine that are such bridges.
#[derive(Debug, Default)]
pub struct Bridges {
    /// The directories of all cards at the last look.
    cards: BTreeSet<PathBuf>,
    found: BTreeSet<PathBuf>,
}

impl Bridges {
    /// Looks at these cards unless they are the known ones: a card sends its product data slowly.
    pub fn update(&mut self, cards: BTreeSet<PathBuf>) {
        if cards == self.cards {
            return;
        }
        let marked: Vec<&PathBuf> = cards.iter().filter(|card| has_board(card) || has_mark(card)).collect();
        // Not each function of the device has the mark, but all have its slot and its board.
        let slots: BTreeSet<PathBuf> = marked.iter().filter_map(|card| slot(card)).collect();
        let boards: BTreeSet<String> = marked.iter().filter_map(|card| board(card)).collect();
        let is_bridge = |card: &&PathBuf| {
            marked.contains(card)
                || match slot(card) {
                    Some(slot) => slots.contains(&slot),
                    // A copy of sysfs has no links.
                    None => board(card).is_some_and(|board| boards.contains(&board)),
                }
        };
        self.found = cards.iter().filter(is_bridge).cloned().collect();
        self.cards = cards;
    }

    pub fn has(&self, card: &Path) -> bool {
        self.found.contains(card)
    }
}

/// This does not ask the card.
pub fn has_board(card: &Path) -> bool {
    board(card).as_deref() == Some(BOARD)
}

fn board(card: &Path) -> Option<String> {
    text(&card.join("board_id"))
}

fn has_mark(card: &Path) -> bool {
    if text(&card.join("ports/1/link_layer")).as_deref() == Some("Ethernet") {
        return false;
    }
    let mut data = Vec::new();
    // The part before an error counts too.
    let _ = std::fs::File::open(card.join("device/vpd"))
        .and_then(|file| file.take(PRODUCT_DATA_MAX).read_to_end(&mut data));
    data.windows(MARK.len()).any(|part| part == MARK)
}

/// The PCI address without the number of the function.
fn slot(card: &Path) -> Option<PathBuf> {
    let device = std::fs::read_link(card.join("device")).ok()?;
    Path::new(device.file_name()?).file_stem().map(PathBuf::from)
}
