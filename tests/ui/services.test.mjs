// The pages of services in a browser, against `muster dev` with a gateway.

import assert from "node:assert/strict";
import { test } from "node:test";
import { launch, open, violations, visit } from "./browser.mjs";
import { Cluster, until } from "./cluster.mjs";

const MARKUP = "<img src=x id=added>";
const run = "exec python3 -m http.server --bind $MUSTER_HOST $MUSTER_PORT";
const web = (deploy) => ({ name: "web", tasks: { serve: { run, service: { auth: "none" }, deploy: { settle: "100ms", ...deploy } } } });

test("each page of services shows traffic, and follows a rollout", async (t) => {
  const cluster = new Cluster();
  t.after(() => cluster.stop());
  const browser = await launch();
  t.after(() => browser.close());
  const page = await open(browser, await cluster.dev("--workers", "1", "--cpus", "8", "--gateway", "127.0.0.1:0"));
  assert.match(await visit(page, cluster.url("/services")), /No service is deployed/);
  await cluster.untilState(await cluster.submit(web({})), "succeeded");
  await cluster.submit(web({ canary: { weight: 50, for: "10m", stop_if: "first_token_p95 > 60000" } }));
  await until("requests at the canary", async () => {
    const { service } = await cluster.json("service", "show", "web");
    await (await fetch(`${service.urls[0]}/`)).text();
    return service.rollout.canary.figures.answers.first_token_p95;
  });

  assert.match(await visit(page, cluster.url("/services")), /rolling out.*gets 50 %.*\d ms/s);
  assert.deepEqual(await violations(page), []);
  await page.getByRole("link", { name: "web", exact: true }).click();
  assert.match(await page.locator("#tiles").innerText(), /Traffic.*Errors\s+0 %.*\d ms.*Cost this month/is);
  assert.match(await page.locator("#rollout").innerText(), /canary.*first_token_p95\s+\d/s);
  assert.equal(await page.locator("#replicas tbody tr").count(), 2);
  assert.deepEqual(await violations(page), []);

  await cluster.muster("service", "rollback", "web", "--reason", MARKUP);
  await page.locator("#revisions").getByText(MARKUP).waitFor();
  assert.equal(await page.locator("#added, #rollout").count(), 0);
  await page.setViewportSize({ width: 360, height: 700 });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
  assert.equal((await page.goto(cluster.url("/services/none"))).status(), 404);
  assert.deepEqual(page.faults, []);
});
