"""The text of the guide "Set up a GPU cluster" on empty hosts, and the rest of that cluster's life.

The tests run in the order of their names and build on each other. `make test-ansible` runs them.
"""

from __future__ import annotations

import json
import re
import time
import unittest
from collections.abc import Callable

import hosts as test_hosts
from guide import GUIDE, MANUAL, REPOSITORY, Site, example
from playbooks import Played

CONTEXTS = "/home/ana/.config/muster/contexts.toml"
TARGETS = "/etc/prometheus/muster/workers.json"
PROMETHEUS = "rule_files:\n  - own.yml\nscrape_configs:\n  - job_name: node\n"
UNIT = "[Service]\nExecStart=/bin/sleep infinity\nExecReload=/bin/true\n"
# The key of the store, the tokens of Muster, and private keys. As input, because sudo logs each command.
SECRETS = "your-secret-key\n\\bm[a-z]+\\.[[:alnum:]._-]*[0-9a-f]{64}\n^-----BEGIN [A-Z ]*PRIVATE KEY-----$\n"
# All that a host writes, but for its own SSH keys.
SEARCH = "grep -rlaE -D skip -f - --exclude='ssh_host_*' /etc /home /opt /root /run /srv /tmp /usr/local /var; true"


class Guide(unittest.TestCase):
    site: Site

    @classmethod
    def setUpClass(cls) -> None:
        if reason := test_hosts.missing():
            raise unittest.SkipTest(reason)
        owner = unittest.TestCase()
        cls.addClassCleanup(owner.doCleanups)
        cls.site = Site(owner)

    def type(self, script: str) -> Played:
        played = self.site.type(script)
        self.assertEqual(played.code, 0, played.output[-6000:])
        return played

    def play(self, words: str, inventory: str = "inventory.yml") -> Played:
        return self.type(f"ansible-playbook -i {inventory} muster.cluster.{words}")

    def refused(self, reason: str, words: str, inventory: str = "inventory.yml") -> Played:
        played = self.site.type(f"ansible-playbook -i {inventory} muster.cluster.{words}")
        self.assertEqual(played.code, 2, played.output[-3000:])
        self.assertTrue(reason in played.output, f"no {reason!r} in {played.output[-6000:]}")
        return played

    def assert_has(self, text: str, *parts: str) -> None:
        self.assertEqual([part for part in parts if part not in text], [], text[-6000:])

    def until(self, what: str, question: Callable[[], bool]) -> None:
        deadline = time.monotonic() + 180
        while not question():
            self.assertLess(time.monotonic(), deadline, f"waited 180 s until {what}")
            time.sleep(0.5)

    def muster(self, command: str, host: str = "c1", user: str = "root") -> dict:
        return json.loads(self.site[host].shell(f"muster {command} --output json 2>/dev/null", user=user))

    def tokens(self, host: str = "c1") -> dict[str, dict]:
        """The only valid token of each user."""
        valid = [token for token in self.muster("token list", host)["tokens"] if token["state"] == "valid"]
        self.assertEqual(len(valid), len({token["user"] for token in valid}), valid)
        return {token["user"]: token for token in valid}

    def state_of(self, worker: str) -> str:
        return self.muster(f"worker show {worker}")["state"]

    def secrets(self, host: str) -> list[str]:
        """The files with a key or a token."""
        return self.site[host].ssh(SEARCH, input=SECRETS).stdout.split()

    def kept(self, played: Played, host: str) -> list[str]:
        """The paths that a run has named as kept."""
        (lines,) = re.findall(rf'"Kept on {host}:.*\n((?: +".*\n)*)', played.output)
        return re.findall(r'"(/[^:]+):', lines)

    def run_gang(self, *workers: str) -> None:
        self.site["login"].shell("cat > gang.yaml", example("# gang.yaml"), user="ana")
        printed = self.site["login"].shell(example("submit gang.yaml"), user="ana")
        self.assertIn(re.findall(r"rank 1 is at (\S+)", printed)[0], [self.site[name].address for name in workers])

    def test_10_step_1_installs_and_reports_what_does_not_work(self) -> None:
        summary = self.type(example("muster.cluster.site")).summary
        print(summary, flush=True)
        self.assert_has(summary, "Cluster: ok", "Members: c1", "gpu01, gpu02: ready, 2 x H100")
        self.assert_has(summary, "2 of 2 tested between workers are blocked", "on c1; hint: move /var/lib/muster/")
        self.assert_has(summary, "gpu01, gpu02: warning, host name: HOST resolves to 127.0.1.1")
        self.assertNotIn("submitter", summary)
        self.assertLessEqual(len(summary.splitlines()), 24)

    def test_11_step_1_moves_the_key_and_opens_the_firewall(self) -> None:
        (key,) = (self.site.clone / "recovery-keys").glob("[!.]*")
        self.assertEqual(key.stat().st_mode & 0o777, 0o600)
        self.type(example("recovery-key state=absent"))
        self.type(example("ufw allow"))
        played = self.type(example("muster.cluster.check"))
        self.assert_has(played.summary, "all 2 tested between workers are open", "2 x H100", "host name")
        self.assertNotRegex(played.summary, "recovery.key")
        # `muster cluster secure` advises to remove that user.
        self.assertIn("hint: keep the user `admin`", played.summary)
        self.assertEqual(played.changed, {})
        self.assertNotIn(":29999", self.site["gpu01"].shell("ss --listening --tcp --numeric"))

    def test_20_step_2_imports_the_topology_beside_the_inventory(self) -> None:
        inventory = self.site.clone / "inventory.yml"
        lines = "".join(f"    {line}\n" for line in example("muster_topology_file").splitlines())
        inventory.write_text(inventory.read_text().replace("  vars:\n", f"  vars:\n{lines}"))
        self.assertEqual(self.refused("has no such file", "site").changed, {})
        (self.site.clone / "topology.conf").write_text("SwitchName=rack1 Nodes=gpu[01-02]\n")
        self.assertEqual(set(self.play("site").changed), {"c1", "gpu01", "gpu02"})
        self.assertIn("rack1", self.site["c1"].shell("muster topology show"))

    def test_21_step_3_takes_a_gpu_from_a_training(self) -> None:
        self.site["login"].shell("cat > trial.yaml", example("# trial.yaml"), user="eva")
        find_gpu = example("gpu=", REPOSITORY / "tests/docs/setup" / GUIDE.relative_to(REPOSITORY / "docs/src"))
        script = example("submit trial.yaml") + find_gpu + example("drill xid")
        self.site["login"].shell(script, user="eva")
        (task,) = self.muster("show trial", "login", "eva")["tasks"]
        self.assertEqual(len(task["attempts"]), 2)

    def test_22_step_4_runs_a_gang_across_two_hosts(self) -> None:
        self.run_gang("gpu01", "gpu02")

    def test_30_users_have_their_roles_and_their_own_files(self) -> None:
        roles = {user: token["role"] for user, token in self.tokens().items()}
        self.assertEqual(roles, {"ana": "contributor", "ben": "contributor", "eva": "admin"})
        self.assertEqual(self.site["login"].shell("find /home/ana ! -user ana -o ! -group ana"), "")

    def test_31_user_who_has_left_loses_access_and_a_changed_role_applies(self) -> None:
        login = self.site["login"]
        self.assertTrue(all(token["expires"] for token in self.tokens().values()))
        inventory = (self.site.clone / "inventory.yml").read_text()
        mistyped = "muster_client_rolle: viewer\n    muster_client_users"
        changed = inventory.replace("ben, ", "").replace("role: admin", "role: viewer")
        (self.site.clone / "other.yml").write_text(changed.replace("muster_client_users", mistyped))
        before = self.tokens()
        self.assertIn("login", self.play("site --check --tags clients", "other.yml").changed)
        self.assertEqual(self.tokens(), before)
        played = self.play("site --tags clients", "other.yml")
        self.assertIn("Did you mean muster_client_role?", played.output)
        self.assertNotIn("Write the configuration", played.output)
        roles = {user: token["role"] for user, token in self.tokens().items()}
        self.assertEqual(roles, {"ana": "contributor", "eva": "viewer"})
        login.shell("! muster ps", user="ben")
        login.shell("muster ps && ! muster user list", user="eva")
        self.assertEqual(self.play("site --tags clients", "other.yml").changed, {})
        # Both would be valid with her former role, and later tests expect one token.
        self.site["c1"].shell(f"muster token revoke {before['eva']['id']} {self.tokens()['eva']['id']}")
        self.play("site --tags clients")
        login.shell("muster ps", user="ben")

    def test_32_link_in_a_home_is_followed_only_with_the_rights_of_its_user(self) -> None:
        login = self.site["login"]
        login.shell("mkdir /etc/protected")
        login.shell("mv .config/muster .config/own; ln -s /etc/protected .config/muster", user="ben")
        played = self.refused("The context of ben cannot be written", "site --skip-tags daemons,topology")
        self.assertIn("Failed or unreachable in this run: login", played.summary)
        self.assertEqual(login.shell("stat --format %U /etc/protected; ls /etc/protected"), "root\n")
        login.shell("rm .config/muster; mv .config/own .config/muster", user="ben")

    def test_40_lost_worker_is_in_the_summary_and_exit_codes_stay(self) -> None:
        block = "OUTPUT --protocol tcp --dport 7070 --jump REJECT"
        self.site["gpu02"].shell(f"iptables --insert {block}")
        self.until("the worker is lost", lambda: self.state_of("gpu02") == "lost")
        self.assert_has(self.play("site --tags report").summary, "Workers: 1 lost, 1 ready", "gpu02: lost, 2 x H100")
        summary = self.refused("This host has errors", "check --limit gpu02").summary
        (check,) = set(re.findall(r"gpu02: error, ([^:]+):", summary))
        accepted = json.dumps({"muster_ignored_checks": [check]})
        self.assertIn(f"ignored error, {check}", self.play(f"check --limit gpu02 -e '{accepted}'").summary)
        self.site["gpu02"].shell(f"iptables --delete {block}")
        self.until("the worker is back", lambda: self.state_of("gpu02") == "ready")

    def test_41_check_mode_predicts_the_restarts_for_new_credentials(self) -> None:
        keys = {"AWS_ACCESS_KEY_ID": "new", "AWS_SECRET_ACCESS_KEY": "new-secret"}
        self.site.write_inventory({}, "other.yml", muster_store_environment=keys)
        played = self.play("site --check --tags daemons --limit c1,gpu01", "other.yml")
        self.assertEqual(played.changes().count("Start the service"), 2, played.changes())

    def test_50_member_that_is_down_costs_one_line(self) -> None:
        self.site["c1"].cut_power()
        self.until("a member leads", lambda: self.site["c2"].ssh("muster workers").returncode == 0)
        output = self.type(example("muster.cluster.backup", MANUAL)).output
        self.assertEqual(len(re.findall(r"(?i)unreachable(?!=)|fatal", output)), 1, output)
        self.assertIn("the backup does not contain the store", output)

    def test_51_restore_stops_at_another_store_and_a_test_leaves_users_alone(self) -> None:
        home = "cd /home/ana/.config/muster; sha256sum *"
        before = self.site["login"].shell(home)
        self.site.start("ufw", t1="10.0.0.40")
        store = self.site.inventory()["all"]["vars"]["muster_store"] | {"url": "s3://training/empty"}
        self.site.write_inventory({"members": ["t1"], "workers": []}, "other.yml", muster_store=store)
        restore = "restore -e backup=$(ls backups/*) -e workers_are_off=true -e hold=true -e revoke_tokens=true"
        self.refused("-e other_store=true", restore, "other.yml")
        self.site["t1"].shell("test ! -e /var/lib/muster/coordinator; test ! -e /var/lib/muster/restore")
        summary = self.play(f"{restore} -e other_store=true", "other.yml").summary
        self.assert_has(summary, "is not the store of the old cluster", "jobs are held", "revoked:", "-e hold=false")
        self.assertEqual(self.tokens("t1"), {})
        # Also in a later run, and while the real cluster is down.
        for name in ("c2", "c3", "gpu01", "gpu02"):
            self.site[name].cut_power()
        self.assertEqual(self.play("site --tags clients", "other.yml").changed, {})
        self.assertEqual(self.site["login"].shell(home), before)
        self.site["t1"].cut_power()

    def test_60_restore_on_new_hosts_needs_no_change_of_a_user(self) -> None:
        login = self.site["login"]
        token = login.shell("muster context show --token", user="ana")
        self.site.start("firewalld", c4="10.0.0.4", gpu03="10.0.0.67", gpu04="10.0.0.68")
        self.site.write_inventory({"members": ["c4"], "workers": ["gpu03"]})
        # The backup in the store is from before the users and their jobs.
        restore = example("muster.cluster.restore", MANUAL).rstrip() + " -e backup=$(ls backups/*)"
        summary = self.type(restore).summary
        self.assert_has(summary, "Members: c4 leader", "the store has the revocations up to")
        self.assertIn("gang", login.shell("muster ps", user="ana"))
        self.assertEqual(login.shell("muster context show --token", user="ana"), token)
        self.assertEqual([it["name"] for it in self.muster("context list", "login", "ana")["contexts"]], ["default"])
        self.assertEqual(set(self.tokens("c4")), {"ana", "ben", "eva"})

    def test_61_gateway_and_prometheus_are_added_by_their_tags(self) -> None:
        login = self.site["login"]
        login.shell("groupadd prometheus; mkdir /etc/prometheus; cat > /etc/prometheus/prometheus.yml", PROMETHEUS)
        login.shell("cat > /etc/systemd/system/prometheus.service; systemctl start prometheus", UNIT)
        settings = {"muster_prometheus_install": False, "muster_prometheus_check": "test -s %s"}
        self.site.write_inventory({"gateways": ["login"], "monitoring": ["login"]}, **settings)
        self.play("site --tags gateways,monitoring")
        tls = f"ssl.create_default_context(cadata={login.shell('cat /etc/muster/ca.pem')!r})"
        ready = f"import ssl, urllib.request as u; u.urlopen('https://{login.address}:8080/-/ready', context={tls})"
        self.until("the gateway is ready", lambda: self.site["c4"].ssh("python3 -", input=ready).returncode == 0)
        again = self.play("site --tags gateways,monitoring")
        self.assertEqual(again.changed, {}, again.changes())

    def test_62_new_worker_reaches_prometheus_and_a_gang_passes_firewalld(self) -> None:
        self.site.write_inventory({"workers": ["gpu03", "gpu04"]})
        self.assertIn("gpu03, gpu04: ready", self.play("add_workers --limit gpu04").summary)
        self.assertIn("10.0.0.68:9464", self.site["login"].shell(f"cat {TARGETS}"))
        self.assertIn("2 of 2 tested between workers are blocked", self.play("check --limit gpu03,gpu04").summary)
        self.type(example("firewall-cmd"))
        self.run_gang("gpu03", "gpu04")

    def test_70_removed_worker_keeps_no_key(self) -> None:
        expected = {"/etc/default/muster-worker", "/etc/muster/metrics-token", "/var/lib/muster/worker/tls/machine.pem"}
        self.assertLessEqual(expected, set(self.secrets("gpu04")))
        played = self.play("remove_worker -e muster_workers=gpu04")
        self.assert_has(played.output, "Kept on gpu04: nothing", "Take gpu04 out of the group muster_workers")
        self.assertEqual(self.secrets("gpu04"), [])
        self.assertEqual(self.site["gpu04"].shell("find /etc /opt /usr /var -name '*muster*'"), "")
        self.assertEqual(self.site["gpu04"].shell("firewall-cmd --list-ports").strip(), "")
        self.assertNotIn("10.0.0.68", self.site["login"].shell(f"cat {TARGETS}"))
        self.site.write_inventory({"workers": ["gpu03"]})

    def test_80_uninstall_ends_no_task_unless_told(self) -> None:
        job = self.site["c4"].shell("muster run --detach -- sleep 86399 2>/dev/null").strip()
        self.until("the task runs", lambda: self.site["gpu03"].ssh("pgrep -fx 'sleep 86399'").returncode == 0)
        self.assertEqual(self.refused("Tasks run on gpu03", "uninstall").changed, {})
        self.site["c4"].shell(f"muster cancel {job}")
        self.until("the task has ended", lambda: not self.muster("worker show gpu03", "c4")["leases"])

    def test_81_uninstall_leaves_keys_only_in_what_it_names(self) -> None:
        self.site["c4"].shell("systemctl start muster-backup; echo key > /var/lib/muster/coordinator/recovery-key")
        expected = {CONTEXTS, "/etc/muster/gateway-token", "/etc/prometheus/muster/token"}
        self.assertLessEqual(expected, set(self.secrets("login")))
        self.assertIn("/root/.config/muster/contexts.toml", self.secrets("c4"))
        played = self.type(example("muster.cluster.uninstall", MANUAL))
        for host in ("c4", "gpu03", "login"):
            kept = tuple(f"{path}/" for path in self.kept(played, host))
            self.assertEqual([path for path in self.secrets(host) if not f"{path}/".startswith(kept)], [], host)
            self.site[host].shell("test ! -e /usr/bin/muster; ! pgrep -a muster")
        self.assertEqual(self.kept(played, "c4"), ["/var/lib/muster/coordinator", "/var/lib/muster/backups"])
        self.assertRegex(played.output, r"coordinator: the data of a member, with keys or tokens in .*secrets")
        self.assertEqual(self.site["login"].shell("cat /etc/prometheus/prometheus.yml"), PROMETHEUS)

    def test_82_kept_data_brings_the_cluster_back(self) -> None:
        self.assertIn("gpu03: ready", self.play("site --tags daemons,report").summary)
        self.assertIn("gang", self.site["c4"].shell("muster ps"))
        self.assertEqual(self.tokens("c4"), {})

    def test_83_uninstall_deletes_data_but_no_backup_or_recovery_key(self) -> None:
        played = self.play("uninstall -e delete_data=true")
        key = "/var/lib/muster/coordinator/recovery-key"
        self.assertEqual(self.kept(played, "c4"), [key, "/var/lib/muster/backups"])
        left = self.site["c4"].shell("find /var/lib/muster -type f").split()
        self.assertEqual([path for path in left if not path.endswith(".backup")], [key])
        self.assertGreater(len(left), 1)
        self.assertEqual([self.secrets(host) for host in ("c4", "gpu03", "login")], [[], [], []])

    def test_84_new_cluster_does_not_overwrite_the_kept_recovery_key(self) -> None:
        store = self.site.inventory()["all"]["vars"]["muster_store"] | {"url": "s3://training/second"}
        self.site.write_inventory({}, "other.yml", muster_store=store)
        self.play("site --tags daemons --limit c4", "other.yml")
        self.assertEqual(self.site["c4"].shell("cat /var/lib/muster/recovery-key.before-*"), "key\n")


if __name__ == "__main__":
    unittest.main(verbosity=2)
