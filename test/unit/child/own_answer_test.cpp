// What pgbalancer reads out of answers to its own questions.
#include "child/server/own_answer.h"

#include "child/state/database.h"

#include "unit/test.h"

#include <initializer_list>
#include <string>
#include <string_view>

using namespace pgbalancer;

// Body of a DataRow.
std::string row(std::initializer_list<std::string_view> values) {
    std::string message;
    MessageWriter w(message);
    w.begin('D').u16(static_cast<uint16_t>(values.size()));
    for (const std::string_view value : values) {
        w.u32(static_cast<uint32_t>(value.size())).bytes(value);
    }
    w.end();
    return message.substr(kHeaderBytes);
}

TEST(columns_are_kept_apart) {
    CatalogVersionShm version{};
    Database known(1, "db", version);
    OwnAnswer answer;
    answer.begin(Purpose::numbers);
    answer.add_row(Purpose::numbers, row({"16384", "7"}), known);
    answer.add_row(Purpose::numbers, row({"16390"}), known);
    assert_false(answer.take_failed());
    assert_string_equal(answer.take_value().c_str(), "16384\n7\n16390\n");
    assert_true(answer.take_value().empty());
}

TEST(facts_belong_to_the_database) {
    CatalogVersionShm version{};
    Database known(1, "db", version);
    OwnAnswer answer;
    answer.begin(Purpose::facts);
    known.facts.begin();
    answer.add_row(Purpose::facts, row({"function", "f1", "sql", "public", "harmless", ""}), known);
    known.facts.finish();
    assert_true(known.facts.knows_function("harmless"));
    assert_false(answer.take_failed());
    answer.add_row(Purpose::facts, row({"function", "cut short"}).substr(0, 20), known);
    assert_true(answer.take_failed());
}

TEST(an_error_is_told_once) {
    OwnAnswer answer;
    answer.begin(Purpose::settings);
    std::string message;
    append_error(message, "ERROR", "22023", "invalid value");
    const std::string_view body = std::string_view(message).substr(kHeaderBytes);
    answer.note_error(read_report(body), body);
    assert_true(answer.take_failed());
    assert_string_equal(answer.error().sqlstate.c_str(), "22023");
    assert_true(answer.take_report() == body);
    assert_false(answer.take_failed());
}

TEST(the_next_question_starts_anew) {
    CatalogVersionShm version{};
    Database known(1, "db", version);
    OwnAnswer answer;
    answer.begin(Purpose::probe);
    answer.add_row(Purpose::probe, "nonsense", known);
    answer.begin(Purpose::probe);
    assert_false(answer.take_failed());
}
