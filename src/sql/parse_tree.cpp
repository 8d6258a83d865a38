// libpg_query builds a tree of protobuf messages, and returns it only in serialized form. Serializing the tree and
// unpacking it again takes ten times as long as the grammar. So this file defines the two functions with which the
// library serializes a tree. The dynamic linker prefers these definitions, and they pass the tree directly to the
// reader. If the library is linked so that it uses its own definitions, the serialized tree is unpacked instead.
#include "sql/parse_tree.h"

#include <cstdint>
#include <pg_query.h>
#include <utility>

namespace pgbalancer {

namespace {

// The reader that still waits for its tree. It is global because the library's functions have no argument for it.
const std::function<void(ParsedStatements)> *waiting_reader = nullptr;

void show_to_reader(const PgQuery__ParseResult &tree) noexcept {
    if (const auto *reader = std::exchange(waiting_reader, nullptr)) {
        (*reader)({tree.stmts, tree.n_stmts});
    }
}

} // namespace

void read_parse_tree(const std::string &sql, const std::function<void(ParsedStatements)> &reader) {
    waiting_reader = &reader;
    const PgQueryProtobufParseResult result = pg_query_parse_protobuf(sql.c_str());
    if (waiting_reader != nullptr && result.error == nullptr) {
        const auto *bytes = reinterpret_cast<const uint8_t *>(result.parse_tree.data);
        if (PgQuery__ParseResult *tree = pg_query__parse_result__unpack(nullptr, result.parse_tree.len, bytes)) {
            show_to_reader(*tree);
            pg_query__parse_result__free_unpacked(tree, nullptr);
        }
    }
    waiting_reader = nullptr;
    pg_query_free_protobuf_parse_result(result);
}

} // namespace pgbalancer

extern "C" {

[[gnu::weak, gnu::used, gnu::visibility("default")]] size_t
pg_query__parse_result__get_packed_size(const PgQuery__ParseResult *message) {
    if (message->n_stmts > 0) { // the library also serializes an empty tree after a syntax error
        pgbalancer::show_to_reader(*message);
    }
    return 0;
}

[[gnu::weak, gnu::used, gnu::visibility("default")]] size_t pg_query__parse_result__pack(const PgQuery__ParseResult *,
                                                                                         uint8_t *) {
    return 0;
}
}
