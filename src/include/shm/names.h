// names.h: the display names of values in shared memory, used in SHOW, in reports and in the REST API.
#pragma once

#include "common/host_port.h"
#include "shm/layout.h"

#include <string>
#include <string_view>

namespace pgbalancer {

constexpr std::string_view name_of(NodeStatus status) {
    switch (status) {
    case NodeStatus::connecting: return "connecting";
    case NodeStatus::up: return "up";
    case NodeStatus::starting: return "starting";
    case NodeStatus::down: return "down";
    case NodeStatus::draining: return "draining";
    case NodeStatus::detached: return "detached";
    case NodeStatus::quarantined: return "quarantined";
    case NodeStatus::removed: return "removed";
    }
    return {};
}

constexpr std::string_view name_of(NodeRole role) {
    switch (role) {
    case NodeRole::unknown: return "unknown";
    case NodeRole::primary: return "primary";
    case NodeRole::standby: return "standby";
    }
    return {};
}

// Returns "db1:5432", "[::1]:5432" or, for a socket directory, "/run/postgresql:5432".
inline std::string address_of(const NodeSnapshot &node) { return host_and_port(node.hostname.view(), node.port); }

constexpr std::string_view warning_of(SynchronousDoubt doubt) {
    switch (doubt) {
    case SynchronousDoubt::none: break;
    case SynchronousDoubt::strangers:
        return "a failover may lose acknowledged commits: the application_name of a synchronous standby matches no "
               "backend_application_nameN";
    }
    return {};
}

inline constexpr std::string_view kMaintenanceMeaning =
    "pgbalancer does not fail over automatically; only an operator can promote a standby";

// Returns the parameter that sets the user for this purpose.
constexpr std::string_view name_of(LoginPurpose purpose) {
    switch (purpose) {
    case LoginPurpose::health: return "health_check_user";
    case LoginPurpose::positions: return "sr_check_user";
    case LoginPurpose::operations: return "cluster_admin_user";
    case LoginPurpose::passwords: return "auth_user";
    }
    return {};
}

constexpr std::string_view name_of(LoginVerdict state) {
    switch (state) {
    case LoginVerdict::unknown: return "unknown";
    case LoginVerdict::accepted: return "accepted";
    case LoginVerdict::refused: return "refused";
    case LoginVerdict::powerless: return "powerless";
    }
    return {};
}

constexpr std::string_view name_of(ConnectionState state) {
    switch (state) {
    case ConnectionState::unused: return "unused";
    case ConnectionState::connecting: return "connecting";
    case ConnectionState::idle: return "idle";
    case ConnectionState::active: return "active";
    case ConnectionState::pinned: return "pinned";
    case ConnectionState::closing: return "closing";
    }
    return {};
}

constexpr std::string_view name_of(OperationKind kind) {
    switch (kind) {
    case OperationKind::failover: return "failover";
    case OperationKind::switchover: return "switchover";
    case OperationKind::recovery: return "recovery";
    case OperationKind::restart: return "restart";
    }
    return {};
}

constexpr std::string_view name_of(OperationState state) {
    switch (state) {
    case OperationState::running: return "running";
    case OperationState::succeeded: return "succeeded";
    case OperationState::failed: return "failed";
    }
    return {};
}

constexpr std::string_view name_of(EventType type) {
    switch (type) {
    case EventType::started: return "started";
    case EventType::node_status: return "node_status";
    case EventType::node_role: return "node_role";
    case EventType::primary_changed: return "primary_changed";
    case EventType::worker_died: return "worker_died";
    case EventType::reloaded: return "reloaded";
    case EventType::node_weight: return "node_weight";
    case EventType::failover: return "failover";
    case EventType::switchover: return "switchover";
    case EventType::recovery: return "recovery";
    case EventType::paused: return "paused";
    case EventType::resumed: return "resumed";
    case EventType::configured: return "configured";
    case EventType::maintenance_began: return "maintenance_began";
    case EventType::maintenance_ended: return "maintenance_ended";
    case EventType::restart: return "restart";
    case EventType::schedule: return "schedule";
    case EventType::leader_changed: return "leader_changed";
    }
    return {};
}

} // namespace pgbalancer
