"""Tests of doc_links.py. Run them with `python3 -m unittest discover -s scripts`."""

import tempfile
import unittest
from pathlib import Path

import doc_links


def check(files: dict[str, str]) -> list[str]:
    with tempfile.TemporaryDirectory() as name:
        root = Path(name)
        for path, text in files.items():
            (root / path).parent.mkdir(parents=True, exist_ok=True)
            (root / path).write_text(text)
        return doc_links.faults(root, [path for path in files if path.endswith(".md")])


class DocLinks(unittest.TestCase):
    def test_link_to_a_missing_file_or_heading_is_reported_with_its_line(self) -> None:
        page = "# A\n\n[b](b.md) [c](c.md)\n[d](b.md#no) [e](#a) [f](https://example.org/x.md#y)\n"
        self.assertEqual(
            check({"a.md": page, "b.md": "# B\n"}),
            ["a.md:3: there is no file c.md", "a.md:4: b.md has no heading #no"],
        )

    def test_anchor_has_the_form_of_mdbook(self) -> None:
        page = "## `[pool]` and `max_size`\n## Limits\n## Limits\n## See [Jobs](jobs.md)!\n"
        expected = {"pool-and-max_size", "limits", "limits-1", "see-jobs"}
        self.assertEqual(doc_links.anchors(page), expected)

    def test_examples_and_comments_have_neither_links_nor_headings(self) -> None:
        page = "```bash\n# x\n[a](b.md)\n```\n<!-- [a](b.md) -->\n`[a](b.md)`\n[x](#x)\n"
        self.assertEqual(check({"a.md": page}), ["a.md:7: this page has no heading #x"])

    def test_page_that_the_contents_lack_is_reported(self) -> None:
        files = {"docs/src/SUMMARY.md": "- [A](a.md)\n", "docs/src/a.md": "", "docs/src/b.md": ""}
        self.assertEqual(check(files), ["docs/src/b.md: not in docs/src/SUMMARY.md"])


if __name__ == "__main__":
    unittest.main()
