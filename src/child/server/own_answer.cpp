#include "child/server/own_answer.h"

#include "child/state/database.h"
#include "child/state/saved_numbers.h"

namespace pgbalancer {

void append_columns(std::string_view body, std::string &text) {
    FieldReader fields(body);
    for (uint16_t columns = fields.u16(); columns > 0 && fields.ok(); columns--) {
        text.append(fields.bytes(fields.u32())).push_back(kNextColumn);
    }
}

void OwnAnswer::begin(Purpose purpose) {
    failed_ = false;
    if (purpose == Purpose::probe || purpose == Purpose::inspection) {
        probe_ = {};
    }
}

void OwnAnswer::add_row(Purpose purpose, std::string_view body, Database &known) {
    if (purpose == Purpose::probe || purpose == Purpose::inspection) {
        failed_ = !read_probe_row(body, probe_) || failed_;
        return;
    }
    FieldReader fields(body);
    uint16_t columns = fields.u16();
    if (purpose == Purpose::numbers || purpose == Purpose::ticket || purpose == Purpose::check) {
        append_columns(body, value_);
    } else if (purpose == Purpose::defaults || purpose == Purpose::rights) {
        value_ = fields.bytes(fields.u32());
    } else if (purpose == Purpose::facts) {
        CatalogRow row;
        for (std::string_view *column : {&row.kind, &row.object, &row.detail, &row.schema, &row.name, &row.text}) {
            if (columns > 0) {
                columns--;
                *column = fields.bytes(fields.u32());
            }
        }
        if (!fields.ok()) {
            failed_ = true;
        } else {
            known.facts.add_row(row);
        }
    }
}

void OwnAnswer::note_error(const ServerReport &report, std::string_view body) {
    failed_ = true;
    error_ = {std::string(report.message), std::string(report.sqlstate)};
    report_ = body;
}

} // namespace pgbalancer
