// catalog_rows.h: catalog facts for tests, from rows of the catalog query written as text.
#pragma once

#include "common/text.h"
#include "sql/catalog_facts.h"

#include <string_view>

namespace pgbalancer::test {

// One row in each line. Columns that are left out at the end are empty.
inline CatalogSnapshot snapshot_of(std::string_view lines, char separator = '|', std::string_view database = {}) {
    CatalogReader reader(database);
    while (!lines.empty()) {
        std::string_view line = take_until(lines, '\n');
        CatalogRow row;
        for (std::string_view *column : {&row.kind, &row.object, &row.detail, &row.schema, &row.name, &row.text}) {
            *column = take_until(line, separator);
        }
        reader.add_row(row);
    }
    return reader.finish();
}

// The snapshot passes through its bytes, as it does between workers.
inline void load_rows(CatalogFacts &facts, std::string_view lines, char separator = '|') {
    facts.take(CatalogSnapshot::from_bytes(snapshot_of(lines, separator).to_bytes()));
}

} // namespace pgbalancer::test
