import json
import os
import tempfile
import time
from pathlib import Path
from unittest.mock import patch

from support import ADDRESS, KEYS, LONG, Case, Relay, command, until

import concord


class Settings(Case):
    def token_file(self, token: str, encoding: str = "utf-8") -> Path:
        path = Path(self.enterContext(tempfile.NamedTemporaryFile()).name)
        path.write_text(f"# comment\r\n\r\n{token}\r\n", encoding)
        return path

    def test_variables(self) -> None:
        proxy = self.enterContext(Relay())
        variables = {"CONCORD_ENDPOINTS": ADDRESS, "CONCORD_CLIENT_TLS_CA": str(KEYS / "ca.pem"), "HTTPS_PROXY": proxy.address}
        for encoding in ("utf-8-sig", "utf-16"):
            file = self.token_file((KEYS / "root.token").read_text(), encoding)
            with patch.dict(os.environ, variables, CONCORD_TOKEN_FILE=str(file)), concord.Client() as client:
                self.assertIsNone(client.get(self.name))
        with patch.dict(os.environ, variables), concord.Client() as client:  # the profile has a token, but is not used
            self.assertRaises(concord.AccessError, client.get, self.name)
        with patch.dict(os.environ, variables, CONCORD_PROFILE="test"):
            self.assertRaisesRegex(concord.SettingsError, "both", concord.Client)

    def test_invalid_settings(self) -> None:
        for endpoint in ("", "localhost", "localhost:0", "ftp://localhost:1", "localhost:1/v1", "localhost:1,"):
            self.assertRaises(concord.SettingsError, concord.Client, endpoint)
        self.assertRaises(concord.SettingsError, concord.Client, profile="missing")
        file = self.token_file("x")
        file.chmod(0o644)
        self.assertRaisesRegex(concord.SettingsError, "chmod", concord.Client, ADDRESS, token_file=file)

    def test_wrong_server_name(self) -> None:
        with concord.Client(profile="test", tls_server_name="other.invalid", timeout=2) as client:
            self.assertRaisesRegex(concord.UnavailableError, "other.invalid", client.lock, self.name)

    def test_token_file_of_the_parent(self) -> None:
        file = self.token_file(command("token", "create", "--prefix", "other/", "--allow", "read"))
        caller = {"profile": f"{os.environ['CONCORD_PROFILE_DIR']}/test.json", "login": {"token_file": str(file)}}
        with patch.dict(os.environ, CONCORD_PROFILE_CALLER=json.dumps(caller)), concord.Client() as client:
            self.assertRaises(concord.AccessError, client.get, self.name)
            file.write_text((KEYS / "root.token").read_text())
            self.assertIsNone(client.get(self.name))

    def test_login_expires(self) -> None:
        with concord.Client(profile="test", user="root", password="secret") as client, client.watch(self.name) as watch:
            time.sleep(3.1)
            self.assertEqual(client.put(self.name, ""), watch.next(LONG).revision)
        with concord.Client(profile="test", user="root:wrong") as client:
            self.assertRaises(concord.AccessError, client.get, self.name)

    def test_jwt_sources(self) -> None:
        rule = ["issuer", "rule", "set", "web", "--issuer=test", "--claim=sub=web", "--role=root"]
        command(*rule, "--ttl=3s")
        file = self.token_file(os.environ["TEST_JWT"], "utf-16")
        for source in ("github:concord", "env:TEST_JWT"):
            with concord.Client(profile="test", jwt_source=source, timeout=LONG) as client:
                self.assertIsNone(client.get(self.name))
        with concord.Client(profile="test", jwt_source=f"file:{file}", timeout=LONG) as client:
            client.get(self.name)
            command("issuer", "rule", "set", "later", *rule[4:])
            until(lambda: json.loads(command("issuer", "rule", "ls", "-ojson"))["rules"][0]["logins"])  # a renewal without a call
            with client.watch(self.name) as watch:
                command("issuer", "rule", "rm", "web")
                self.assertEqual(client.put(self.name, ""), watch.next(LONG).revision)
                command("issuer", "rule", "rm", "later")
                self.assertRaisesRegex(concord.AccessError, "no rule matches", watch.next, LONG)
        file.write_text("")
        with concord.Client(profile="test", jwt_source=f"file:{file}", timeout=0.5) as client:
            self.assertRaises(concord.UnavailableError, client.get, self.name)
        for source in ("kubernetes", "env:MISSING", "file:/missing"):
            self.assertRaises(concord.SettingsError, concord.Client, ADDRESS, jwt_source=source)

    def test_outage_of_the_jwt_source(self) -> None:
        rule = ["issuer", "rule", "set", "outage", "--issuer=test", "--claim=sub=web", "--role=root"]
        command(*rule)
        self.addCleanup(command, "issuer", "rule", "rm", "outage")
        file = self.token_file(os.environ["TEST_JWT"])
        with concord.Client(profile="test", jwt_source=f"file:{file}", timeout=LONG) as client:
            config = client.config(f"{self.name}/")
            file.write_text("")
            command(*rule, "--ttl=1m")  # ends the login
            until(lambda: config.error)
            self.assertIsInstance(config.error, concord.UnavailableError)
            file.write_text(os.environ["TEST_JWT"])
