// pooler_report_settings.cpp: SHOW POOL_STATUS, POOL_MAINTENANCE and POOL_VERSION.
#include "child/base/worker_state.h"
#include "child/console/asker.h"
#include "child/console/pooler_report.h"
#include "config.h"
#include "config/config_loader.h"
#include "shm/names.h"

namespace pgbalancer {

namespace {

constexpr std::string_view kStatusColumns[] = {"item", "value", "description"};

PoolerRows status_rows(const Asker &asker, std::string_view) {
    const std::string *superuser = asker.reported.find("is_superuser");
    const Viewer viewer = superuser != nullptr && *superuser == "on" ? Viewer::administrator : Viewer::anybody;
    PoolerRows rows;
    for (ParameterStatus &parameter : describe_parameters(asker.worker.config(), viewer)) {
        rows.push_back({std::move(parameter.name), std::move(parameter.value), std::string(parameter.help)});
    }
    return rows;
}

constexpr std::string_view kMaintenanceColumns[] = {"maintenance", "since", "description"};

PoolerRows maintenance_rows(const Asker &asker, std::string_view) {
    const SharedState &shared = asker.worker.shared();
    return {{shared.in_maintenance() ? "on" : "off", time_text(shared.maintenance_since_us()),
             "in maintenance mode, " + std::string(kMaintenanceMeaning)}};
}

constexpr std::string_view kVersionColumns[] = {"pool_version"};

// The version number comes first, because pgpool's metrics exporter expects it there.
PoolerRows version_rows(const Asker &, std::string_view) { return {{PGBALANCER_VERSION " (pgbalancer)"}}; }

} // namespace

constinit const PoolerReport kStatusReport{.columns = kStatusColumns, .rows = status_rows};
constinit const PoolerReport kMaintenanceReport{.columns = kMaintenanceColumns, .rows = maintenance_rows};
constinit const PoolerReport kVersionReport{.columns = kVersionColumns, .rows = version_rows};

} // namespace pgbalancer
