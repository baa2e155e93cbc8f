// Pages of 100,000 tasks and of 1,000 GPUs stay small and complete. `muster bench dashboard` measures times.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { launch, open, visit } from "./browser.mjs";
import { Cluster } from "./cluster.mjs";

const cluster = new Cluster();
const browser = await launch();
let page;

before(async () => {
  page = await open(browser, await cluster.dev("--workers", "20", "--gpus", "50xH100-80GB"));
});

after(async () => {
  await browser.close();
  await cluster.stop();
  assert.deepEqual(page?.faults ?? [], []);
});

// The text of a page whose HTML has less than this many KB.
async function small(context, address, kilobytes) {
  const started = Date.now();
  const bytes = (await (await page.request.get(cluster.url(address))).body()).length;
  context.diagnostic(`${address}: ${bytes} bytes in ${Date.now() - started} ms`);
  assert.ok(bytes < kilobytes * 1000, `${address} has ${bytes} bytes`);
  return visit(page, cluster.url(address));
}

function numbered(count) {
  const shard = (_, number) => [`shard-${number}`, { run: ["true"], needs: ["split"] }];
  return { split: { run: "sleep 600" }, ...Object.fromEntries(Array.from({ length: count - 1 }, shard)) };
}

test("the heat map has 1,000 GPUs", async (context) => {
  assert.match(await small(context, "/", 30), /1,000 free/);
  await small(context, "/gpus?by=pool", 100);
  assert.equal(await page.locator(".cells span").count(), 1000);
});

test("an array of 100,000 tasks is one node", async (context) => {
  const tasks = { split: { run: "sleep 600" }, all: { needs: ["split"], run: "true", array: "0-99999" } };
  const job = await cluster.submit({ name: "array", tasks });
  await small(context, `/jobs/${job}`, 100);
  assert.equal(await page.locator(".node").count(), 2);
  assert.match(await page.locator(".node").nth(1).textContent(), /all: 100,000 waiting/);
  assert.match(await small(context, `/jobs/${job}/tasks/all?after=99990`, 100), /all\[99999\]/);
});

test("5,000 numbered tasks are one node", async (context) => {
  await small(context, `/jobs/${await cluster.submit({ name: "shards", tasks: numbered(5001) })}`, 100);
  assert.match(await page.locator(".node").nth(1).textContent(), /shard-\*: 5,000 waiting/);
});

test("100,000 single tasks are listed in pages", async (context) => {
  const job = await cluster.submit({ name: "tasks", tasks: numbered(100_000) });
  assert.match(await small(context, `/jobs/${job}`, 100), /0\/100,000[^]*99,950 more/);
  assert.match(await small(context, `/jobs/${job}?from=99990`, 100), /shard-99998/);
});
