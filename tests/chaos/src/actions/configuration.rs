//! Changes of the configuration and of the cluster's keys, none of which has a reason to disturb a service.

use super::{Action, Context, Kind::Operation};

pub const ACTIONS: &[Action] = &[
    Action::new("push", Operation, push).variants(&["comment", "group", "detect", "rollback"]),
    Action::new("push-used-address", Operation, push_used_address),
    Action::new("edit", Operation, edit).variants(&["resource", "type", "pool", "server"]),
    Action::new("registry-restore", Operation, registry_restore).at_once(),
    Action::new("keys", Operation, keys).variants(&["rotate", "certificate", "web-password"]).at_once(),
    Action::new("routine", Operation, routine)
        .variants(&["alerts", "lock", "crew", "support-bundle"])
        .at_once(),
];

/// A script that pushes the current configuration, changed by a filter. A concurrent change makes it fail.
pub(super) fn push_through(filter: &str) -> String {
    format!(
        "file=$(mktemp) && tasuki config show >$file.old && {filter} <$file.old >$file && tasuki config push $file"
    )
}

fn push(step: &Context<'_>) {
    let add = |lines: &str| push_through(&format!("sed '$a{}'", lines.replace('\n', "\\n")));
    let detect =
        |from: &str, to: &str| push_through(&format!("sed 's/^detect = \"{from}\"/detect = \"{to}\"/'"));
    let group = "[[group]]\nname = \"extra\"\nservers = [\"kiki\", \"lala\"]\n\
                 [[group.resource]]\nname = \"extra-ip\"\ntype = \"floating_ip\"\naddress = \"10.1.0.160\"";
    let remove_group = "sed -z 's/\\[\\[group\\]\\]\\nname = \"extra\".*10.1.0.160\"\\n//'";
    let (change, undo) = match step.how {
        "group" => (add(group), push_through(remove_group)),
        "detect" => (detect("3s", "3500ms"), detect("3500ms", "3s")),
        "comment" => (add("# reviewed"), push_through("grep -vx '# reviewed'")),
        _ => {
            let revision = "$(tasuki config show | grep -om1 '[0-9][0-9]*' | head -n 1)";
            let change = format!(
                "revision={revision} && {} && tasuki config rollback $revision --yes",
                add("# undone")
            );
            (change, "true".to_owned())
        }
    };
    step.admin(&change);
    step.hold();
    step.insist(&undo);
}

/// Adds another host's address to a running group. The push must be refused, unless a fault hides that host.
fn push_used_address(step: &Context<'_>) {
    let (name, address) = (format!("used-{}", step.index), format!("10.1.0.{}", 170 + step.index));
    let header = r"\[\[group.resource\]\]";
    let keys = format!(r#"\nname = "{name}"\ntype = "floating_ip"\naddress = "{address}"\n"#);
    let add = format!(r#"sed '/^name *= "{}"/,/^{header}/s/^{header}/&{keys}&/'"#, step.group);
    step.cluster.on_switch(&format!("ip address add {address}/24 dev public"));
    step.admin(&push_through(&add));
    step.hold();
    let remove = push_through(&format!(r"sed -z 's/{header}{keys}//'"));
    step.insist(&remove);
    step.cluster.on_switch(&format!("ip address delete {address}/24 dev public"));
}

fn edit(step: &Context<'_>) {
    let (add, undo) = match step.how {
        "resource" => (
            "resource add spare --type cluster_resource --attr 'start=sleep 1000000' --attr wait=false && \
             tasuki --idempotent resource start spare && tasuki resource modify spare --attr comment=changed && \
             tasuki resource relocate spare",
            "resource delete spare",
        ),
        "type" => ("type add spare-type --base cluster_resource", "type delete spare-type"),
        "pool" => (
            "pool add spare-pool --min 0 --max 1 && tasuki pool modify spare-pool --importance 3",
            "pool delete spare-pool",
        ),
        _ => (
            "server add nana --at public=10.1.0.89 --at interconnect=192.168.0.9",
            "server remove nana --yes",
        ),
    };
    step.for_a_while(add, undo);
}

/// It would undo what other steps change between its two commands, so they follow each other at once.
fn registry_restore(step: &Context<'_>) {
    step.admin("file=$(mktemp -u) && tasuki registry backup $file && tasuki registry restore $file --yes");
}

fn keys(step: &Context<'_>) {
    match step.how {
        "rotate" if step.admin("tasuki keys renew --yes") => {
            step.insist("tasuki --idempotent keys finish --yes")
        }
        "rotate" => (),
        "certificate" => {
            step.admin(
                "keys=$(mktemp -u) && tasuki cluster certificate mei --role operator --out $keys && \
                 tasuki cluster certificate revoke mei --yes",
            );
        }
        _ => {
            step.admin("echo 'a password for mei' | tasuki web password mei --role viewer && tasuki web withdraw mei");
        }
    }
}

fn routine(step: &Context<'_>) {
    let secrets: String =
        step.cluster.layout.secrets.iter().map(|secret| format!(" -e '{secret}'")).collect();
    match step.how {
        "alerts" => step.admin("tasuki alert seen --all && tasuki alert test"),
        "lock" => step.admin("timeout 20 tasuki lock nightly -- sleep 2"),
        "crew" => step.admin("timeout 2 tasuki crew join workers; true"),
        // The script's output is every line of the bundle that has a secret, for the checker to find.
        _ => step.admin(&format!(
            "bundle=$(mktemp -u) && tasuki log collect --output $bundle >/dev/null && tar xzOf $bundle | grep -aF{secrets} | head"
        )),
    };
}
