"""Print what cloud-init makes of seed files, given as base64 in JSON on standard input.

Only parsers and mergers run, inside a temporary directory: no datasource and no module.
"""
import base64
import json
import pathlib
import sys
import tempfile

from cloudinit import handlers, helpers, user_data, util
from cloudinit.handlers.cloud_config import CloudConfigPartHandler
from cloudinit.handlers.jinja_template import JinjaTemplatePartHandler
from cloudinit.handlers.shell_script import ShellScriptPartHandler
from cloudinit.sources.helpers import openstack


class Instance:
    def get_instance_id(self):
        return "test"


def interpret(blob, tmp):
    paths = helpers.Paths({"cloud_dir": tmp, "run_dir": tmp}, Instance())
    pathlib.Path(paths.get_runpath("instance_data_sensitive")).write_text('{"v1": {"local_hostname": "web"}}')
    config, scripts = CloudConfigPartHandler(paths), ShellScriptPartHandler(paths)
    known = helpers.ContentHandlers()
    for handler in config, scripts, JinjaTemplatePartHandler(paths, sub_handlers=[config, scripts]):
        known.register(handler)
    message = user_data.UserDataProcessor(paths).process(blob)
    handlers.walk(message, handlers.walker_callback, {"handlers": known, "data": None, "frequency": "always", "excluded": []})
    files = sorted(pathlib.Path(scripts.script_dir).glob("*"))
    return {"config": config.cloud_buf or {}, "scripts": [repr(f.read_bytes()) for f in files]}


results = {}
for name, data in json.load(sys.stdin).items():
    blob = base64.b64decode(data)
    if name.endswith("meta-data"):
        results[name] = {"config": util.load_yaml(blob)}
        continue
    if name.endswith("network_data.json"):
        links = json.loads(blob)["links"]
        macs = {link["ethernet_mac_address"]: link["id"] for link in links if link["type"] == "phy"}
        results[name] = {"config": openstack.convert_net_json(json.loads(blob), known_macs=macs)}
        continue
    with tempfile.TemporaryDirectory() as directory:
        results[name] = interpret(blob, directory)
json.dump(results, sys.stdout, default=repr)
