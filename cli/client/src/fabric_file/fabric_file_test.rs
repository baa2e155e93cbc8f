//! Files, and the trees or errors that they give.

use super::*;
use std::collections::BTreeSet;

/// Each host with its domains, the lowest first.
fn places(text: &str) -> String {
    let tree = parse(text.as_bytes()).expect(text).tree;
    let mut all = Vec::new();
    for (host, place) in tree.hosts() {
        let names: Vec<&str> =
            (1..).zip(tree.domains(place)).map(|(level, id)| tree.name(level, id)).collect();
        all.push(format!("{host}:{}", names.join("/")));
    }
    all.join(" ")
}

fn counts(tree: &FabricTree) -> Vec<usize> {
    (1..=tree.levels()).map(|level| tree.domain_count(level)).collect()
}

#[test]
fn topology_conf_is_read_as_people_write_it() {
    for text in [
        "SwitchName=s Nodes=n[1-2]",
        "\u{feff}# racks\r\n\r\nswitchname=s\tNODES=n1,n2 LinkSpeed=400 # new\r\n\u{1a}",
        "# racks\rSwitchName = s Nodes = \"n1, n2\"\r",
        "SwitchName=s \\\n  Nodes=n1,\\\n  n2,n1, \\",
        "SwitchName=s Nodes=n[1,2]\nSwitchName=s Nodes=n2,n1",
        "BlockName=s Nodes=n[1-2]\nBlockSizes=2",
    ] {
        assert_eq!(places(text), "n1:s n2:s", "{text}");
    }
}

#[test]
fn topology_conf_with_several_uplinks_or_uneven_depth_gives_a_tree() {
    let leaves = "SwitchName=a Nodes=1\nSwitchName=b Nodes=2\nSwitchName=c Nodes=3\n";
    for (rest, expected, warnings) in [
        ("", "1:a 2:b 3:c", 0),
        ("SwitchName=p Switches=a,b\nSwitchName=q Switches=b,a", "1:a/p 2:b/p 3:c/c", 1),
        ("SwitchName=p Switches=a,b\nSwitchName=q Switches=b,c", "1:a/p 2:b/p 3:c/p", 1),
        ("SwitchName=t Switches=p,c\nSwitchName=p Switches=a,b", "1:a/p/t 2:b/p/t 3:c/c/t", 0),
        ("SwitchName=rail Nodes=1\nSwitchName=p Switches=rail,b", "1:a/p 2:b/p 3:c/c", 2),
        ("SwitchName=p Switches=a,b,c Nodes=4", "1:a/p 2:b/p 3:c/p 4:p/p", 0),
    ] {
        let text = format!("{leaves}{rest}");
        assert_eq!(places(&text), expected);
        assert_eq!(parse(text.as_bytes()).unwrap().warnings.len(), warnings, "{rest}");
    }
}

#[test]
fn topology_block_sizes_join_consecutive_blocks() {
    let text = "BlockName=a Nodes=1\nBlockName=b\nBlockName=c Nodes=2\nBlockName=d Nodes=3\nBlockSizes=1,2,4";
    assert_eq!(places(text), "1:a/a-b/a-d 2:c/c-d/a-d 3:d/c-d/a-d");
}

#[test]
fn topology_file_errors_name_the_line_and_the_value() {
    for (text, expected) in [
        ("# nothing", "no switch"),
        ("vendid=0x2c9\nCa 1 \"H-1\" # \"n1 HCA-1\"", "no switch"),
        ("S\0w\0", "UTF-16"),
        (
            "SwitchName=t Switches=a\nSwitchName=a Switches=b\nSwitchName=b Switches=a",
            "line 2: the switch a is below",
        ),
        ("SwitchName=a Nodes=n[1-2]\nSwitchName=b Nodes=n[2-3]", "line 2: the host n2 is in two places"),
        ("BlockName=a Nodes=n1\nBlockName=b Nodes=n1", "line 2: the host n1 is in two places"),
        ("SwitchName=a Nodes=n1\nSwitchName=a Nodes=n2", "line 2: duplicate name a"),
        (
            "SwitchName=p Switches=a\nSwitchName=a Nodes=n1\nSwitchName=q Switches=a\nSwitchName=a Nodes=n2",
            "line 4: duplicate name a, which line 2 has too",
        ),
        ("\nSwitchName=a Nodes=n[1-4", "line 2: invalid list \"n[1-4\""),
        ("SwitchName=a Nodes=n1-4]", "invalid list"),
        ("SwitchName=a Nodes=n[4-1]", "invalid list"),
        ("SwitchName=a Nodes=n[1-4000000000]", "too many names"),
        ("SwitchName=a Node=n1", "line 1: \"Node=n1\" is no setting"),
        ("SwitchName=a", "neither"),
        ("SwitchName=a Switches=b", "line 1: unknown switch b"),
        ("SwitchName=a Nodes=n1\nBlockName=b Nodes=n1", "line 2: b is a block"),
        ("BlockName=a Nodes=n1\nBlockSizes=8,12", "line 2: invalid `BlockSizes`"),
        ("Switch 9 \"S-1\" # \"a\"\n[1] \"S-2\"[1] # \"b\"", "line 2: the output lacks the switch"),
    ] {
        let failure = parse(text.as_bytes()).unwrap_err();
        assert!(failure.message.contains(expected) && failure.hint.is_some(), "{text}: {failure:?}");
    }
}

#[test]
fn topology_conf_can_have_100_000_hosts_and_long_names() {
    let text = format!("SwitchName=pod/a Nodes=r[1-100]n[1-1000]\nSwitchName=b Nodes={}", "x".repeat(100));
    assert_eq!(parse(text.as_bytes()).unwrap().tree.host_count(), 100_001);
}

#[test]
fn ibnetdiscover_tolerates_a_dead_cable_an_empty_leaf_and_a_host_on_a_spine() {
    let mut lines = Vec::new();
    for (name, hosts) in
        [("a1", "n1 n2 n3"), ("a2", "n1 n2"), ("b", "n4 n5"), ("c", "localhost"), ("top", "sm")]
    {
        lines.push(format!("Switch 9 \"S-{name}\" # \"MF0;{name}:MQM9701/U1\" lid 1"));
        lines.extend(hosts.split(' ').map(|host| format!("[1] \"H-1\"[1](1) # \"{host} mlx5_0\" lid 2")));
        if name != "top" {
            lines.push("[9] \"S-top\"[1] # \"MF0;top:MQM9701/U1\" lid 3".to_owned());
        }
    }
    assert_eq!(places(&lines.join("\n")), "n1:a1/top n2:a1/top n3:a1/top n4:b/top n5:b/top sm:top/top");
}

fn published(name: &str) -> Option<FabricTree> {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared/traces/topology").join(name);
    if !file.exists() {
        muster_skip::skip(format_args!("{} is missing", file.display()));
        return None;
    }
    Some(read(&file).unwrap().tree)
}

#[test]
fn ibnetdiscover_of_a_real_cluster_gives_its_8_racks() {
    let Some(tree) = published("ibnetdiscover-gb200.out.gz") else { return };
    assert_eq!(counts(&tree), [8, 1]);
    let machines: Vec<_> =
        tree.hosts().filter_map(|(host, place)| Some((host.rsplit_once("-c")?.0, place))).collect();
    assert_eq!(machines.len(), 119);
    assert_eq!(machines.iter().collect::<BTreeSet<_>>().len(), 8);
    assert_eq!(machines.iter().map(|(_, place)| place).collect::<BTreeSet<_>>().len(), 8);
}

#[test]
fn topology_files_of_topograph_are_read() {
    for (name, expected) in [("topograph-tree.conf", [12, 6, 1]), ("topograph-block.conf", [12, 6, 3])] {
        let Some(tree) = published(name) else { return };
        assert_eq!(counts(&tree), expected);
        assert_eq!(tree.host_count(), 96);
    }
}

#[test]
fn topology_file_that_is_no_text_is_refused_by_its_head() {
    let failure = super::read(std::path::Path::new("/dev/zero")).unwrap_err();
    assert!(failure.message.contains("no text"), "{}", failure.message);
}
