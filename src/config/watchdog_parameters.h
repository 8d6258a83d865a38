// watchdog_parameters.h: rows of the parameter table about several pgbalancers that agree.
#pragma once

#include "config/parameter_row.h"

namespace pgbalancer::parameters {

// clang-format off
inline constexpr Parameter kWatchdog[] = {
    // --- Watchdog ---
    {"use_watchdog", watchdog, BoolType{&Config::use_watchdog}, "off", kRestart,
     "Agree with other pgbalancers: one leader, one virtual address, one opinion of every server.",
     "They are listed by hostnameN, this one among them; doc/WATCHDOG.md sets three up."},
    {"pgbalancer_node_id", watchdog, IntType{&Config::pgbalancer_node_id, -1, kMostPeers - 1}, "-1", kRestart,
     "Which hostnameN this machine is.",
     "-1: a file named pgbalancer_node_id beside this one says so, which has the number alone: then this file is the same on all "
     "machines. Without it, the one whose hostnameN is an address or the name of this machine."},
    {"wd_authkey", watchdog, TextType{&Config::wd_authkey, TextKind::secret}, "", kGuardedReload,
     "What the pgbalancers know each other by: the same on all, and at least 16 bytes."},
    {"wd_former_authkey", watchdog, TextType{&Config::wd_former_authkey, TextKind::secret}, "", kGuardedReload,
     "A key that does as well, while wd_authkey is changed.",
     "On one machine after the other, set the new wd_authkey and here the old one, and reload. When all have both, clear this."},
    {"wd_ssl", watchdog, BoolType{&Config::wd_ssl}, "off", kGuardedReload,
     "Know each other by certificates, in which the names are those of hostnameN.",
     "What they say to each other is encrypted either way. As long as wd_authkey is set, that does as well: clear it when all "
     "machines have their certificates."},
    {"wd_ssl_cert", watchdog, TextType{&Config::wd_ssl_cert, TextKind::path}, "", kGuardedReload,
     "This machine's certificate, with wd_ssl."},
    {"wd_ssl_key", watchdog, TextType{&Config::wd_ssl_key, TextKind::path}, "", kGuardedReload,
     "The key of wd_ssl_cert."},
    {"wd_ssl_ca_cert", watchdog, TextType{&Config::wd_ssl_ca_cert, TextKind::path}, "", kGuardedReload,
     "Certificates that vouch for the other pgbalancers'."},
    {"wd_priority", watchdog, IntType{&Config::wd_priority, 0, 1000}, "1", kReload,
     "The higher, the sooner a pgbalancer leads.",
     "Of the one that wd_priorityN says nothing about."},
    {"wd_election_timeout", watchdog, milliseconds(&Config::wd_election_timeout, 200ms, 10s), "600ms", kRestart,
     "A leader that is silent for so long is replaced.",
     "The same on all. Raise it where packets take longer than some tens of milliseconds."},
    {"failover_when_quorum_exists", watchdog, BoolType{&Config::failover_when_quorum_exists}, "on", kReload,
     "No standby is promoted without a majority of the pgbalancers.",
     "It is always so; off is accepted for the sake of pgpool-II's files."},
    {"failover_require_consensus", watchdog, BoolType{&Config::failover_require_consensus}, "on", kReload,
     "The primary is lost when a majority of the pgbalancers does not reach it.",
     "Off: when the leader does not."},
    {"no_quorum_reads", watchdog, BoolType{&Config::no_quorum_reads}, "on", kReload,
     "Go on reading where no majority is in reach; writes are refused there.",
     "With read_your_writes = global it is off unless set, since such reads cannot show what is written elsewhere meanwhile. Set it to "
     "on if an old answer is better than none."},
    {"delegate_ip", watchdog, TextType{&Config::delegate_ip, TextKind::address}, "", kGuardedRestart,
     "Virtual address: the leader has it.",
     "Empty means none."},
    {"delegate_device", watchdog, TextType{&Config::delegate_device, TextKind::plain}, "", kGuardedRestart,
     "Network device that gets the virtual address.",
     "Empty means the one whose network the address belongs to."},
    {"if_up_cmd", watchdog, TextType{&Config::if_up_cmd, TextKind::command}, "", kGuardedReload,
     "Command that gives this machine the virtual address, $_IP_$.",
     "Empty means that pgbalancer does it itself, which takes the capability CAP_NET_ADMIN. An address that a command has set "
     "stays if the machine hangs."},
    {"if_down_cmd", watchdog, TextType{&Config::if_down_cmd, TextKind::command}, "", kGuardedReload,
     "Command that takes away the virtual address, $_IP_$: with if_up_cmd."},
    {"arping_cmd", watchdog, TextType{&Config::arping_cmd, TextKind::command}, "", kGuardedReload,
     "Command that tells the network where the virtual address is now.",
     "Empty means that pgbalancer does it itself, which takes the capability CAP_NET_RAW."},
    {"wd_escalation_command", watchdog, TextType{&Config::wd_escalation_command, TextKind::command}, "", kGuardedReload,
     "Command that is run where a pgbalancer becomes the leader."},
    {"wd_de_escalation_command", watchdog, TextType{&Config::wd_de_escalation_command, TextKind::command}, "", kGuardedReload,
     "Command that is run where it is the leader no longer."},
    {"trusted_servers", watchdog, ListType{&Config::trusted_servers, ListKind::addresses}, "", kGuardedReload,
     "Machines such as the router: a pgbalancer that reaches none of them by a ping leaves leadership to one that does.",
     "Empty means that nobody is asked."},

    // --- Peers ---
    {"hostname", peers, TextType{&PeerConfig::hostname, TextKind::machine}, "", kGuardedReload,
     "Host name or address of a pgbalancer, for the others.",
     "List all of them, this one too, with the same numbers on every machine."},
    {"wd_port", peers, PortType{&PeerConfig::wd_port}, "9000", kGuardedReload,
     "Port where the others reach it."},
    {"pgbalancer_port", peers, PortType{&PeerConfig::pgbalancer_port}, "9999", kRestart,
     "Port where it serves clients.",
     "As `port` unless set.", "port"},
    {"wd_priority", peers, IntType{&PeerConfig::priority, 0, 1000}, "1", kReload,
     "The higher, the sooner it leads.",
     "As wd_priority unless set."},
    {"wd_witness", peers, BoolType{&PeerConfig::witness}, "off", kRestart,
     "It only has a vote: it serves no clients and never has the virtual address.",
     "For a third machine without servers, so that the loss of one of two leaves a majority."},
};
// clang-format on

} // namespace pgbalancer::parameters
