//! Lists every statement that the conversion does not use.

use std::collections::BTreeSet;

use super::tree::Statement;
use crate::Model;

/// The keywords that are converted, in each block that is.
const CONVERTED: [(&str, &str); 5] = [
    (
        "global_defs",
        "script_user notification_email notification_email_from smtp_server smtp_alert smtp_alert_vrrp",
    ),
    (
        "vrrp_instance",
        "state interface priority preempt nopreempt dont_track_primary unicast_src_ip mcast_src_ip unicast_peer \
         virtual_ipaddress virtual_ipaddress_excluded virtual_routes track_interface track_process track_script \
         notify notify_master notify_backup notify_fault notify_stop smtp_alert preempt_delay",
    ),
    (
        "vrrp_sync_group",
        "group track_interface track_process track_script notify notify_master notify_backup smtp_alert \
         notify_fault notify_stop global_tracking sync_group_tracking_weight",
    ),
    ("vrrp_script", "script interval timeout weight rise fall user"),
    ("vrrp_track_process", "process param_match weight quorum quorum_max full_command"),
];

/// The beginnings of keywords that tune the VRRP protocol or keepalived's own processes.
const PROTOCOL: &str = "accept advert_int check_unicast_src debug down_timer_adverts enable_script_security garp_ \
    gna_ higher_prio_ kernel_rx_buf_size lower_prio_ max_auto_priority mcast_dst_ip native_ipv6 \
    old_unicast_checksum router_id script_security skip_check_adv_addr smtp_connect_timeout smtp_helo_name \
    unicast_fault_no_peer unicast_ttl version virtual_router_id vrrp_check_unicast_src vrrp_garp_ vrrp_gna_ \
    vrrp_higher_prio_ vrrp_lower_prio_ vrrp_mcast_group vrrp_no_swap vrrp_priority vrrp_rt_priority \
    vrrp_skip_check_adv_addr vrrp_version";

pub(super) fn report(file: &Statement, model: &mut Model) {
    let mut protocol = BTreeSet::new();
    let mut places = BTreeSet::new();
    for block in &file.block {
        let Some((_, converted)) = CONVERTED.iter().find(|(keyword, _)| *keyword == block.keyword()) else {
            leave_out(block, model);
            continue;
        };
        let mut later = BTreeSet::new();
        for statement in block.block.iter().rev() {
            let keyword = statement.keyword();
            if converted.split(' ').any(|known| known == keyword) {
                let group = match keyword {
                    "user" | "script_user" => statement.words.get(2),
                    _ if keyword.starts_with("notify") => statement.words.get(3),
                    _ => None,
                };
                if group.is_some() {
                    let text =
                        format!("the Unix group in `{keyword}`: programs run with their user's groups");
                    model.unsupported(statement.at.clone(), text);
                }
                if !later.insert(keyword) && statement.block.is_empty() && statement.words.len() > 1 {
                    model.unsupported(
                        statement.at.clone(),
                        format!("`{keyword}` is repeated; the last one counts"),
                    );
                }
            } else if keyword == "authentication" {
                let text =
                    "`authentication` is not copied: servers authenticate each other with certificates";
                model.note(statement.at.clone(), text);
            } else if PROTOCOL.split(' ').any(|start| keyword.starts_with(start)) {
                protocol.insert(keyword);
                places.insert(&statement.at);
            } else {
                leave_out(statement, model);
            }
        }
    }
    if let Some(first) = places.pop_first() {
        let keywords = Vec::from_iter(protocol).join(", ");
        model.note(first.clone(), format!("not needed without VRRP, here and elsewhere: {keywords}"));
    }
}

/// Only the arguments of known keywords are repeated: those of others could be secrets.
fn leave_out(statement: &Statement, model: &mut Model) {
    let why = match statement.keyword() {
        "virtual_server" => {
            let real = statement.block.iter().filter(|one| one.keyword() == "real_server");
            let real: Vec<String> = real.map(|one| format!("{} port {}", one.word(1), one.word(2))).collect();
            let text = format!(
                "`{}`: nothing balances or checks its real servers ({}). Keep keepalived for LVS, or run a proxy",
                statement.text(),
                real.join(", ")
            );
            return model.unsupported(statement.at.clone(), text);
        }
        "virtual_server_group" => "Tasuki does not balance load",
        "static_ipaddress" | "static_routes" | "static_rules" => {
            "put these into the servers' network settings"
        }
        "virtual_rules" => "add and delete the rules in `start` and `stop` of an `exec` resource",
        "notify_deleted" | "notify_master_rx_lower_pri" => {
            "the script is not called; a group only starts and stops. [notify.programs] runs programs on alerts"
        }
        "use_vmac" | "use_vmac_addr" | "use_ipvlan" | "vmac_xmit_base" => {
            "addresses use the interface's own MAC address, which is announced after each move"
        }
        "no_accept" | "vrrp_strict" | "strict_mode" => "the owner always accepts packets for its addresses",
        "track_file" | "vrrp_track_file" => "test the file with an `exec` monitor in `prefer_healthy`",
        "track_bfd" | "bfd_instance" => "test the peer with an `ip` monitor in `prefer_healthy`",
        "net_namespace" => "Tasuki works in the network namespace of its own service",
        keyword => return model.unsupported(statement.at.clone(), format!("`{keyword}`")),
    };
    model.unsupported(statement.at.clone(), format!("`{}`: {why}", statement.text()));
}
