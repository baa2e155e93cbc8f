//! Ports in imitated directories, and in copies from real machines.

use super::judge::{Judge, RECENT};
use super::sysfs::PortReader;
use super::{PortChoice, Ports};
use muster_model::workers::network::{PortSample, gang_ports};
use std::path::Path;
use std::time::Instant;

struct Rig {
    dir: tempfile::TempDir,
    judge: Judge,
    now: Instant,
}

impl Rig {
    /// The good cards `a`, `b` and `c`.
    fn new() -> Self {
        let rig = Self { dir: tempfile::tempdir().unwrap(), judge: Judge::default(), now: Instant::now() };
        for card in ["a", "b", "c"] {
            let port = rig.dir.path().join(card).join("ports/1");
            std::fs::create_dir_all(port.join("counters")).unwrap();
            for (file, text) in
                [("state", "4: ACTIVE"), ("rate", "400 Gb/sec (4X NDR)\n"), ("../../board_id", "M")]
            {
                std::fs::write(port.join(file), text).unwrap();
            }
        }
        rig
    }

    /// Changes a file of `a`, and checks its verdict and the start of its warning.
    #[track_caller]
    fn after(&mut self, file: &str, text: &str, is_good: bool, start: &str) {
        std::fs::write(self.dir.path().join("a/ports/1").join(file), text).unwrap();
        let read = PortReader::new(self.dir.path(), PortChoice::default()).read();
        let port = self.judge.look(read, self.now).remove(0);
        let fits =
            port.warning.as_ref().map_or(start.is_empty(), |it| !start.is_empty() && it.starts_with(start));
        assert!(fits && port.is_good == is_good, "{port:?}");
    }
}

#[test]
fn port_is_unused_lost_or_flapping() {
    let mut rig = Rig::new();
    rig.after("state", "1: DOWN", false, "");
    rig.after("state", "4: ACTIVE", true, "");
    rig.after("state", "", true, "is unknown: cannot read state");
    rig.after("state", "1: DOWN", false, "is down");
    rig.after("state", "4: ACTIVE", true, "");
    rig.after("state", "1: DOWN", false, "flaps");
    rig.after("state", "4: ACTIVE", false, "flaps");
    rig.now += RECENT;
    rig.after("counters/link_downed", "7", true, "");
    rig.after("counters/link_downed", "9", false, "flaps");
}

#[test]
fn port_is_slower_than_its_like_or_its_errors_grow() {
    let mut rig = Rig::new();
    rig.after("rate", "2.5 Gb/sec (1X SDR)", false, "is slow: 2.5 Gb/s instead of 400 Gb/s");
    rig.after("rate", "inf Gb/sec", true, "");
    for count in ["18446744073709551615", "3", "N/A (no PMA)", "3"] {
        rig.after("counters/symbol_error", count, true, "");
    }
    rig.after("counters/symbol_error", "4", true, "has growing error counters: symbol_error");
    rig.now += RECENT;
    rig.after("counters/symbol_error", "4", true, "");
}

#[test]
fn port_is_missed_after_a_restart_unless_it_was_renamed() {
    let (rig, data) = (Rig::new(), tempfile::tempdir().unwrap());
    let cards = rig.dir.path();
    std::fs::write(data.path().join(super::KNOWN), r#"{"a:1": 1, "b:1": 1, "old:1": 1}"#).unwrap();
    let warnings = || -> Vec<String> {
        let ports = Ports::new(Some(cards), Some(data.path())).once().unwrap();
        ports.into_iter().filter_map(|port| port.warning).collect()
    };
    assert!(warnings().is_empty());
    std::fs::remove_dir_all(cards.join("c")).unwrap();
    assert_eq!(warnings(), ["is missing, and was active before"]);
}

#[test]
fn ports_to_nvlink_switches_are_neither_read_nor_missed() {
    let (rig, data) = (Rig::new(), tempfile::tempdir().unwrap());
    let cards = rig.dir.path();
    std::fs::write(data.path().join(super::KNOWN), r#"{"a:1": 1, "b:1": 1, "c:1": 1}"#).unwrap();
    let names = || -> Vec<String> {
        Ports::new(Some(cards), Some(data.path())).once().unwrap().into_iter().map(|it| it.name).collect()
    };
    for (card, address) in [("a", "0000:05:00.0"), ("b", "0000:05:00.1"), ("c", "0000:06:00.0")] {
        std::fs::create_dir(data.path().join(address)).unwrap();
        std::os::unix::fs::symlink(data.path().join(address), cards.join(card).join("device")).unwrap();
    }
    std::fs::write(cards.join("b/device/vpd"), b"\x82\x3c\x00mezz\x90VA\x20SMDL=SW_MNG\x78").unwrap();
    assert_eq!(names(), ["c:1"]);
    std::fs::write(cards.join("c/board_id"), "MT_0000001121\n").unwrap();
    assert!(names().is_empty());
}

#[test]
fn ports_of_gangs_are_named_as_for_nccl() {
    let rig = Rig::new();
    let cards = rig.dir.path();
    std::fs::rename(cards.join("b"), cards.join("a0")).unwrap();
    std::fs::write(cards.join("a/ports/1/link_layer"), "InfiniBand").unwrap();
    std::fs::write(cards.join("c/ports/1/state"), "1: DOWN").unwrap();
    for (text, expected, good) in [
        ("", "a:1 a0:1 c:1", 1),
        ("a", "a:1 a0:1", 2),
        ("=a", "a:1", 1),
        ("^a", "c:1", 0),
        ("^=a,x", "a0:1 c:1", 1),
        ("a0:1, c,a:2", "a0:1 c:1! a:2!", 1),
    ] {
        let choice = PortChoice::try_from(text.to_owned()).unwrap();
        let ports = Ports::new(Some(cards), None).only(choice).once().unwrap();
        let shown = |it: &PortSample| it.name.clone() + if it.warning.is_some() { "!" } else { "" };
        let shown: Vec<String> = ports.iter().map(shown).collect();
        assert_eq!((shown.join(" ").as_str(), gang_ports(&ports)), (expected, good), "{text}");
    }
    for text in ["^", "=", "a,,b", "a:x", "a b", "mlx5_*", "=^a"] {
        assert!(PortChoice::try_from(text.to_owned()).is_err(), "{text}");
    }
}

fn real(name: &str) -> Option<Vec<PortSample>> {
    let traces = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared/traces/sysfs-infiniband");
    let (file, dir) = (traces.join(format!("{name}.tar.gz")), tempfile::tempdir().unwrap());
    if !file.exists() {
        muster_skip::skip(format_args!("{} is missing", file.display()));
        return None;
    }
    assert!(
        std::process::Command::new("tar").arg("xzf").arg(file).current_dir(&dir).status().unwrap().success()
    );
    let ports = Ports::new(Some(&dir.path().join("infiniband")), None).once().unwrap();
    assert!(ports.iter().all(|port| port.is_good && port.warning.is_none()), "{ports:?}");
    Some(ports)
}

#[test]
fn ports_of_real_machines_have_no_fault() {
    let (Some(h100), Some(old)) = (real("h100-8x400g"), real("mixed-old-cards")) else { return };
    let rates: Vec<u64> = h100.iter().chain(&old).map(|port| port.rate_mbps.unwrap() / 1_000).collect();
    assert_eq!(rates, [400, 400, 400, 400, 400, 400, 400, 400, 200, 10, 40, 40]);
    assert_eq!((gang_ports(&h100), h100[8].name.as_str()), (8, "mlx5_bond_0:1"));
    assert_eq!((h100[1].errors["link_downed"], h100[8].errors["port_rcv_errors"]), (255, 14));
    assert!(old[0].errors.is_empty() && old[1].unread.contains(&"symbol_error".to_owned()), "{old:?}");
}
