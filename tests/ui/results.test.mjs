// The page of a job has its answer on the first screen, on a desk and on a phone.

import assert from "node:assert/strict";
import fs from "node:fs";
import { after, before, test } from "node:test";
import { launch, open, visit } from "./browser.mjs";
import { Cluster } from "./cluster.mjs";
import { checkFirstScreens } from "./screens.mjs";

const MARKUP = "<img src=x id=added>";
// Trial 1 wins, and trial 2 runs until it is pruned.
const TRIAL = `awk -v trial=$MUSTER_INDEX 'BEGIN {
  split("0.75 0.7 0.999", factors)
  for (step = 1; step <= 12; step++) printf "{\\"step\\": %d, \\"loss\\": %f}\\n", step, 2 * factors[trial + 1] ^ step
}' >> $MUSTER_METRICS_FILE
[ $MUSTER_INDEX != 2 ] || sleep 600`;
const TRAIN = `for step in 1 2 3 4; do echo "{\\"step\\": $step, \\"accuracy\\": 0.9$step}"; done > $MUSTER_METRICS_FILE
seq 40; echo weights > model.pt; echo 'trained ${MARKUP}'`;
const RANK = `[ $MUSTER_RANK = 1 ] || exec sleep 600; seq 20 >&2; echo 'ValueError: bad shard ${MARKUP}' >&2; exit 3`;
const cluster = new Cluster();
const jobs = {};
let browser, page;

// It stands in for uv, so that a build fails without a package index.
const UV = `#!/bin/sh
case "$*" in *--version*) echo "uv 0.9.0"; exit;; esac
echo "  × Failed to build \\\`project\\\`"
for line in $(seq 30); do echo "      File \\"build.py\\", line $line, in build"; done
echo "      LookupError: no version was found ${MARKUP}"
for line in $(seq 12); do echo "      Advice number $line"; done
exit 1
`;

before(async () => {
  for (const folder of ["bin", "project"]) fs.mkdirSync(cluster.path(folder));
  fs.writeFileSync(cluster.path("bin/uv"), UV, { mode: 0o755 });
  fs.writeFileSync(cluster.path("project/train.sh"), TRAIN);
  fs.writeFileSync(cluster.path("project/requirements.txt"), "tiny==1.0\n");
  cluster.env.PATH = `${cluster.path("bin")}:${cluster.env.PATH}`;
  const link = await cluster.dev("--workers", "2", "--cpus", "8", "--gpus", "4xH100");
  const search = { metric: "loss", goal: "min", trials: 3, params: { rate: { log: [0.001, 0.3] } }, stop_early: true };
  jobs.search = await cluster.submit({ name: "tune", tasks: { tune: { search, run: TRIAL, resources: { gpus: 1 } } } });
  jobs.single = await cluster.submit({ name: "job", workdir: "project", tasks: { main: { run: "sh train.sh", resources: { gpus: 1 } } } });
  jobs.build = await cluster.submit({ name: "build", workdir: "project", tasks: { main: { run: "python train.py", packages: "requirements.txt" } } });
  jobs.gang = await cluster.submit({ name: "gang", tasks: { train: { run: RANK, workers: 2, retry: { attempts: 1 }, resources: { gpus: 1 } } } });
  browser = await launch();
  page = await open(browser, link);
  const ends = { search: "succeeded", single: "succeeded", build: "failed", gang: "failed" };
  for (const [name, state] of Object.entries(ends)) await cluster.untilState(jobs[name], state);
});

after(async () => {
  await browser?.close();
  await cluster.stop();
  assert.deepEqual(page?.faults ?? [], []);
});

const check = (name, address, answers) => checkFirstScreens(page, name, cluster.url(address), answers);

test("a search begins with its winner, and calls pruned trials pruned", async () => {
  const text = await check("search", `/jobs/${jobs.search}`, [/Winner.*tune\[1\].*loss 0\.02768.*rate = 0\.\d/, /loss 2 1\.5 1\b/]);
  assert.match(text, /step\s+2\s*4\s*6\s*8\s*10\s*12/);
  assert.match(text, /tune\[0\] rate=0\.\d/);
  assert.doesNotMatch(text, /lost work|skipped|cancelled|\$0\.00|2\/3/);
  const rows = await page.locator("#results tbody tr td:nth-child(2)").allInnerTexts();
  assert.deepEqual(rows, [1, 0, 2].map((index) => `${jobs.search}.tune[${index}]#1`));
  for (const part of ["tiles", "timeline", "results", "gpu-time"]) {
    assert.match(await page.locator(`#${part}`).innerText(), /pruned/, part);
  }
});

test("a single task begins with its curves, and then has its command and its output", async () => {
  const text = await check("single", `/jobs/${jobs.single}`, [/accuracy last 0\.94/]);
  assert.match(text, /sh train\.sh[^]*trained <img/);
  assert.match(text, /Not stored: .*model\.pt/);
});

test("a failed build begins with the line that explains it", async () => {
  await check("build", `/jobs/${jobs.build}`, [/LookupError: no version was found <img/, /packages: requirements\.txt/, /Next step/]);
  assert.match(await page.locator("#build").innerText(), /Failed to build/);
  assert.doesNotMatch(await visit(page, cluster.url(`/jobs/${jobs.build}/tasks/main`)), /There is no output/);
});

test("a failed gang begins with the error, the culprit and the next step", async () => {
  await check("gang", `/jobs/${jobs.gang}`, [/ValueError: bad shard <img/, /Culprit rank 1 on w\d/, /Next step.*Errors of rank 1 Rerun/]);
  assert.doesNotMatch(await page.locator("#output").innerText(), /rank 1 ValueError/);
  await page.locator("#ranks").getByRole("link", { name: "rank 1" }).click();
  await page.locator("#lines", { hasText: "rank 1 ValueError" }).waitFor();
});

test("the list has the command of a job without a name, and no cost without a price", async () => {
  assert.doesNotMatch(await check("jobs", "/jobs", [/job sh train\.sh/, /Schedules/]), /\$0\.00/);
  assert.match(await cluster.muster("ps"), / job .* sh train\.sh/);
});

test("a comparison has its metrics on the screen", async () => {
  await check("compare", `/compare?id=${jobs.search}`, [/0\.02768/]);
});
