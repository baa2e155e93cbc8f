"""Tests of packaging/sbom.py with a small dependency graph."""

import sys
import unittest
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "packaging"))
from sbom import bill


def package(name: str, licence: str | None = "MIT") -> dict[str, Any]:
    return {"id": name, "name": name, "version": "1.0.0", "license": licence}


def node(name: str, **uses: str | None) -> dict[str, Any]:
    """A crate and the kinds of its dependencies. `None` is a normal one."""
    deps = [{"pkg": dep, "dep_kinds": [{"kind": kind}]} for dep, kind in uses.items()]
    return {"id": name, "deps": deps}


class Sbom(unittest.TestCase):
    def setUp(self) -> None:
        names = ["muster", "tonic", "http", "bindgen", "proptest"]
        nodes = [
            node("muster", tonic=None, bindgen="build", proptest="dev"),
            node("tonic", http=None),
            *(node(name) for name in names[2:]),
        ]
        packages = [package("http", "MIT/Apache-2.0"), *(package(name) for name in names if name != "http")]
        data = {"packages": packages, "resolve": {"nodes": nodes}}
        self.document = bill(data, {("http", "1.0.0"): "c0ffee"}, "0.2.0")

    def test_only_crates_in_the_program_are_listed(self) -> None:
        self.assertEqual([entry["name"] for entry in self.document["components"]], ["http", "tonic"])
        program = self.document["metadata"]["component"]
        self.assertEqual((program["purl"], program["version"]), ("pkg:generic/muster@0.2.0", "0.2.0"))

    def test_component_has_licence_and_checksum(self) -> None:
        http = self.document["components"][0]
        self.assertEqual(http["licenses"], [{"expression": "MIT OR Apache-2.0"}])
        self.assertEqual(http["hashes"], [{"alg": "SHA-256", "content": "c0ffee"}])

    def test_dependencies_name_known_components(self) -> None:
        known = {entry["bom-ref"] for entry in self.document["components"]}
        known.add(self.document["metadata"]["component"]["bom-ref"])
        graph = {entry["ref"]: entry["dependsOn"] for entry in self.document["dependencies"]}
        self.assertEqual(set(graph), known)
        self.assertEqual(graph["pkg:generic/muster@0.2.0"], ["pkg:cargo/tonic@1.0.0"])
        self.assertTrue(all(dep in known for deps in graph.values() for dep in deps))


if __name__ == "__main__":
    unittest.main()
