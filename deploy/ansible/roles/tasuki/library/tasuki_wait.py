"""An Ansible module that polls `tasuki cluster status` until it meets some conditions. It changes nothing."""

import json
import time

from ansible.module_utils.basic import AnsibleModule

DOCUMENTATION = """
module: tasuki_wait
short_description: Wait for a state of the Tasuki cluster
description: Runs on a server. Returns the last C(status), or fails with the conditions that it did not meet.
options:
  timeout: {description: In seconds., type: int, required: true}
  quorum: {description: A quorum must confirm the status., type: bool, default: true}
  up: {description: Servers and witnesses that must be up., type: list, elements: str, default: []}
  online: {description: Groups that must be online., type: list, elements: str, default: []}
  can_lose: {description: A member whose shutdown must stop no group., type: str}
  may_stop: {description: Groups that its shutdown may stop anyway., type: list, elements: str, default: []}
"""

POLL_SECONDS = 0.5
# The warning that the list of stranded groups is outdated.
OUTDATED_FORECAST = "TSK-1545"


def is_up(member):
    # `joined` is a witness to which the answering server has no heartbeat path.
    return member["state"] in ("heard", "joined") or (member["state"] == "up" and not member["silent"])


def is_changing(group):
    return group["releasing"] or group["state"] in ("online_pending", "offline_pending", "unknown")


def obstacles_to_shutdown(status, member, may_stop):
    """Yields the reasons why `member` must not be shut down now."""
    survival = status["survival"]
    if status["mode"] != "running":
        yield f"the cluster is {status['mode']}"
    if not survival["survives"]:
        yield f"the cluster cannot lose one more server: {survival['voters_up']} of {survival['voters']} voters are up"
    yield from (warning for warning in status["warnings"] if warning.startswith(OUTDATED_FORECAST))
    for group in status["groups"]:
        name = group["name"]
        if name in may_stop:
            continue
        # A group that needs no lease is never taken from its server. An instance (`db#2`) stops with its server.
        pinned = group.get("exempt") and group["server"] == member and "#" not in name
        if group.get("maintenance"):
            yield f"{name} is in maintenance"
        elif is_changing(group):
            yield f"{name} is starting or stopping"
        elif pinned or name in survival["stranded"]:
            yield f"no other server could take {name} (tasuki_restart_may_stop lets it stop)"


def unmet(status, wanted):
    """Yields the conditions that the status does not meet."""
    if not status["lineage"]:
        yield "the node has not read the registry"
    if wanted["quorum"] and not status["confirmed"]:
        yield "there is no quorum"
    up = {server["name"] for server in status["servers"] if is_up(server)}
    yield from (f"{name} is not up" for name in wanted["up"] if name not in up)
    online = {group["name"] for group in status["groups"] if group["state"] == "online" and not is_changing(group)}
    yield from (f"{name} is not online" for name in wanted["online"] if name not in online)
    if wanted["can_lose"]:
        yield from obstacles_to_shutdown(status, wanted["can_lose"], wanted["may_stop"])


def main():
    names = {"type": "list", "elements": "str", "default": []}
    module = AnsibleModule(
        argument_spec={
            "timeout": {"type": "int", "required": True},
            "quorum": {"type": "bool", "default": True},
            "up": names,
            "online": names,
            "can_lose": {"type": "str"},
            "may_stop": names,
        },
        supports_check_mode=True,
    )
    timeout = module.params["timeout"]
    deadline = time.monotonic() + timeout
    while True:
        code, output, error = module.run_command(["tasuki", "--json", "cluster", "status"])
        reasons = [error.strip() or f"tasuki exited with {code}"]
        if code == 0:
            status = json.loads(output)
            reasons = list(unmet(status, module.params))
            if not reasons:
                module.exit_json(changed=False, status=status)
        if time.monotonic() >= deadline:
            module.fail_json(msg=f"After {timeout} s, {'; '.join(reasons)}")
        time.sleep(POLL_SECONDS)


if __name__ == "__main__":
    main()
