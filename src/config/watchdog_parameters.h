// watchdog_parameters.h: rows of the parameter table about the watchdog and its peers.
#pragma once

#include "config/parameter_row.h"

namespace pgbalancer::parameters {

// clang-format off
inline constexpr Parameter kWatchdog[] = {
    // --- Watchdog ---
    {"use_watchdog", watchdog, BoolType{&Config::use_watchdog}, "off", kRestart,
     "Joins several pgbalancers into a cluster that elects a leader and agrees on the state of each node.",
     "See WATCHDOG.md."},
    {"pgbalancer_node_id", watchdog, IntType{&Config::pgbalancer_node_id, -1, kMostPeers - 1}, "-1", kRestart,
     "Number of this pgbalancer: the N of its hostnameN.",
     "With -1, pgbalancer reads the number from a file named pgbalancer_node_id beside the configuration file. Without that file, "
     "pgbalancer picks the hostnameN that matches this machine."},
    {"wd_authkey", watchdog, TextType{&Config::wd_authkey, TextKind::secret}, "", kGuardedReload,
     "Shared secret with which the pgbalancers authenticate each other.",
     "The secret must have at least 16 bytes."},
    {"wd_former_authkey", watchdog, TextType{&Config::wd_former_authkey, TextKind::secret}, "", kGuardedReload,
     "Previous wd_authkey, which is still accepted while you change the key.",
     "On each machine in turn, put the new key in wd_authkey and the old key here, then reload. When all machines have the new key, "
     "clear this parameter."},
    {"wd_ssl", watchdog, BoolType{&Config::wd_ssl}, "off", kGuardedReload,
     "Authenticates the pgbalancers with certificates, which must name their hostnameN.",
     "Watchdog traffic is encrypted even when wd_ssl is off. wd_authkey is still accepted until you clear it."},
    {"wd_ssl_cert", watchdog, TextType{&Config::wd_ssl_cert, TextKind::path}, "", kGuardedReload,
     "Certificate of this pgbalancer, for wd_ssl."},
    {"wd_ssl_key", watchdog, TextType{&Config::wd_ssl_key, TextKind::path}, "", kGuardedReload,
     "Private key for wd_ssl_cert."},
    {"wd_ssl_ca_cert", watchdog, TextType{&Config::wd_ssl_ca_cert, TextKind::path}, "", kGuardedReload,
     "Certificate authorities that verify the other pgbalancers' certificates."},
    {"wd_priority", watchdog, IntType{&Config::wd_priority, 0, 1000}, "1", kReload,
     "Default for wd_priorityN, the priority in leader elections."},
    {"wd_election_timeout", watchdog, milliseconds(&Config::wd_election_timeout, 200ms, 10s), "600ms", kRestart,
     "Time without a message from the leader after which the pgbalancers elect a new leader.",
     "Use the same value on all machines. Raise the timeout if network latency exceeds a few tens of milliseconds."},
    {"failover_when_quorum_exists", watchdog, BoolType{&Config::failover_when_quorum_exists}, "on", kReload,
     "Accepted for compatibility with pgpool-II, and has no effect.",
     "A failover always needs a majority of the pgbalancers."},
    {"failover_require_consensus", watchdog, BoolType{&Config::failover_require_consensus}, "on", kReload,
     "Treats the primary as lost only if a majority of the pgbalancers cannot reach it.",
     "When off, the leader alone decides whether the primary is lost."},
    {"no_quorum_reads", watchdog, BoolType{&Config::no_quorum_reads}, "on", kReload,
     "Lets a pgbalancer serve reads from standbys while it has no quorum.",
     "This parameter does not affect writes. With read_your_writes = global, the default is off, because reads without a "
     "quorum can be stale."},
    {"delegate_ip", watchdog, TextType{&Config::delegate_ip, TextKind::address}, "", kGuardedRestart,
     "Virtual address: an IP address that moves to the machine of the leader.",
     "Empty means no virtual address."},
    {"delegate_device", watchdog, TextType{&Config::delegate_device, TextKind::plain}, "", kGuardedRestart,
     "Network interface for the virtual address.",
     "Empty means the interface whose network contains the address."},
    {"if_up_cmd", watchdog, TextType{&Config::if_up_cmd, TextKind::command}, "", kGuardedReload,
     "Command that adds the virtual address, $_IP_$, to this machine.",
     "If empty, pgbalancer adds the address itself, which needs CAP_NET_ADMIN. If the machine hangs, an address added by this "
     "command does not expire, so two machines may hold it."},
    {"if_down_cmd", watchdog, TextType{&Config::if_down_cmd, TextKind::command}, "", kGuardedReload,
     "Command that removes the virtual address, $_IP_$.",
     "Set this command together with if_up_cmd."},
    {"arping_cmd", watchdog, TextType{&Config::arping_cmd, TextKind::command}, "", kGuardedReload,
     "Command that announces the virtual address to the network.",
     "If empty, pgbalancer announces the address itself, which needs CAP_NET_RAW."},
    {"wd_escalation_command", watchdog, TextType{&Config::wd_escalation_command, TextKind::command}, "", kGuardedReload,
     "Command that runs when this pgbalancer becomes the leader."},
    {"wd_de_escalation_command", watchdog, TextType{&Config::wd_de_escalation_command, TextKind::command}, "", kGuardedReload,
     "Command that runs when this pgbalancer stops being the leader."},
    {"trusted_servers", watchdog, ListType{&Config::trusted_servers, ListKind::addresses}, "", kGuardedReload,
     "Hosts, such as the router, that pgbalancer pings to test its network.",
     "A pgbalancer that reaches none of these hosts gives up leadership to a pgbalancer that reaches at least one."},

    // --- Peers ---
    {"hostname", peers, TextType{&PeerConfig::hostname, TextKind::machine}, "", kGuardedReload,
     "Host name or address at which the other pgbalancers reach pgbalancer N.",
     "List all pgbalancers, including this one, with the same numbers on every machine."},
    {"wd_port", peers, PortType{&PeerConfig::wd_port}, "9000", kGuardedReload,
     "Watchdog port of pgbalancer N."},
    {"pgbalancer_port", peers, PortType{&PeerConfig::pgbalancer_port}, "9999", kRestart,
     "Port on which pgbalancer N serves clients.", "", "port"},
    {"wd_priority", peers, IntType{&PeerConfig::priority, 0, 1000}, "1", kReload,
     "Priority of pgbalancer N in leader elections; a higher value is preferred."},
    {"wd_witness", peers, BoolType{&PeerConfig::witness}, "off", kRestart,
     "Makes pgbalancer N a witness, which votes but serves no clients and never holds the virtual address.",
     "A cluster of two pgbalancers and a witness keeps its quorum when any one member fails."},
};
// clang-format on

} // namespace pgbalancer::parameters
