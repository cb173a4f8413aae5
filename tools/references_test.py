"""Tests of references.py, which `tools/check_style --self-test` runs."""
import references

TREE = {
    references.RULES_PAGE: "# Rules\n\n## 1. First\n\n1. One.\n2. Two.\n\n## 2. Second\n\n3. Three.\n",
    "docs/guide.md": "# Guide\n\n## The `x-max` limit, again\n\n## Tests\n\n## Tests\n\n```sh\n# comment\n```\n",
    "src/storage/FORMAT.md": "# Format\n",
    "config/settings.toml": "",
}
CODE, PAGE = "src/queue/case.cc", "docs/case.md"

# The file, its text, and a part of the one finding that it must cause. An empty part means no finding.
CASES = [
    (CODE, "// retry-spec 1, 2 and 3; retry-spec 1 to 3 and section 2; retry-spec, sections 1 and 2", ""),
    (CODE, "// retry-spec 3. 100 ms later, GET /api/retry-rules answers 404.", ""),
    (CODE, "// retry-spec 4", "no rule 4"),
    (CODE, "// flow-spec 1", "flow-specification.md has no rule 1"),
    (CODE, "// retry-spec 1, 2, 9", "no rule 9"),
    (CODE, "// retry-spec 1, 2, and 9", "no rule 9"),
    (CODE, "// retry-spec 2 to 9", "no rule 9"),
    (CODE, "// retry-spec 2-9", "no rule 9"),
    (CODE, "/// (retry-spec\n  /// 9)", "no rule 9"),
    (CODE, "// (retry-spec 1,\n// 2 and\n// 9)", "no rule 9"),
    ("tools/case.py", "# retry-spec\n# 9", "no rule 9"),
    (CODE, "// retry-spec, section 3", "no section 3"),
    (CODE, "// retry-spec,\n// sections 1 and 3", "no section 3"),
    (CODE, "// retry-spec 3 and\n// section 3", "no section 3"),
    (CODE, "// docs/internals/retry-specification.md, rule 9", "no rule 9"),
    (CODE, "TEST(Retry, Rule1And3_Holds)", ""),
    (CODE, "TEST(Retry, Rule9_Holds)", "no rule 9"),
    (CODE, "TEST(Retry, Rule1And9_Holds)", "no rule 9"),
    (CODE, "// retry-rules 1", "retry-rules is not in the repository"),
    (CODE, "// design-notes, section 3", "design-notes is not in the repository"),
    (CODE, "// docs/guide.md, FORMAT.md, storage/FORMAT.md, ../storage/FORMAT.md, docs/guide.md#tests.", ""),
    (CODE, "// *.md, https://example.org/a/b.md, ${dir}/c.md, hashlib.md5, sums.md.txt", ""),
    (CODE, "// See docs/gone.md.", "no docs/gone.md"),
    (CODE, "// src/guide.md", "no src/guide.md"),
    (CODE, "// ide.md", "no ide.md"),
    (CODE, "// docs/guide.md#gone", "no heading #gone"),
    (PAGE, "# Top\n[a](#top) [b](guide.md#the-x-max-limit-again) [c](guide.md#tests-1) [d](../config)", ""),
    (PAGE, "[a](../config/settings.toml) [b](https://example.org/c.md#d) `e[0](f)`\n```\ng[0](h)\n```\n", ""),
    (PAGE, "[a](gone.md)", "gone.md leads to no file"),
    (PAGE, "[a](docs/guide.md)", "docs/guide.md leads to no file"),
    (PAGE, "[a\nb](../config/gone.toml)", "gone.toml leads to no file"),
    (PAGE, "[a]: gone.png", "gone.png leads to no file"),
    (PAGE, "[a](#gone)", "no heading #gone"),
    (PAGE, "[a](guide.md#comment)", "no heading #comment"),
    (PAGE, "See `gone.md`.", "no gone.md"),
]


def run() -> int:
    """Prints the cases that fail and returns the exit status."""
    status = 0
    for path, text, expected in CASES:
        found = [what for _, _, what in references.check({**TREE, path: text})]
        if len(found) != bool(expected) or (found and expected not in found[0]):
            print(f"self-test: {text!r} gives {found}, expected {expected or 'nothing'}")
            status = 1
    lines = [line for _, line, _ in references.check({**TREE, PAGE: "```\na\n```\n[b](guide.md)\ngone.md\n"})]
    if lines != [5]:
        print(f"self-test: a finding in line 5 is reported in lines {lines}")
        status = 1
    return status
