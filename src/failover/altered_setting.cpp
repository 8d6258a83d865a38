#include "failover/altered_setting.h"

namespace pgbalancer {

Result<AlteredValue> altered_value(Workbench &bench, int node, const std::string &name) {
    const auto row = bench.ask_row(node,
                                   "SELECT count(*), (array_agg(setting ORDER BY seqno DESC))[1] FROM pg_file_settings "
                                   "WHERE sourcefile LIKE '%/postgresql.auto.conf' AND lower(name) = " +
                                       sql_literal(name),
                                   2);
    if (!row) {
        return row.error();
    }
    return row->front() == "0" ? AlteredValue() : AlteredValue(row->back());
}

Status alter_setting(Workbench &bench, int node, const std::string &name, const AlteredValue &value) {
    return bench.execute(node, value ? "ALTER SYSTEM SET " + name + " = " + sql_literal(*value)
                                     : "ALTER SYSTEM RESET " + name);
}

Status reload_server(Workbench &bench, int node) { return bench.execute(node, "SELECT pg_reload_conf()"); }

} // namespace pgbalancer
