// A decoded parse tree equals the serialized one, as protobuf-c sees it.
#include "sql/statement/parse_tree.h"
#include "sql/statement/tree_decoder.h"

#include <string>

#include "unit/test.h"

using namespace pgbalancer;

static std::string serialized(const ProtobufCMessage &message) {
    std::string bytes(protobuf_c_message_get_packed_size(&message), '\0');
    protobuf_c_message_pack(&message, reinterpret_cast<uint8_t *>(bytes.data()));
    return bytes;
}

TEST(a_tree_is_decoded_whole_and_a_cut_one_is_not_read_beyond_its_end) {
    size_t decoded = 0;
    read_parse_tree(
        "SELECT a, b.c, -7, 1.5, '', true, NULL, f(1, 2, 3, 4, 5, 6, 7, 8, 9) FROM t JOIN u USING (x) FOR SHARE;"
        "FETCH ALL FROM c; CREATE TABLE t (a int[] DEFAULT $1 CHECK (a > 0)) WITH (fillfactor = 50);"
        "GRANT ALL ON t TO PUBLIC; DO LANGUAGE sql 'x'",
        [&decoded](ParsedStatements statements) {
            for (const PgQuery__RawStmt *statement : statements) {
                std::pmr::monotonic_buffer_resource memory;
                const std::string bytes = serialized(statement->stmt->base);
                const ProtobufCMessage *copy = decode_tree(pg_query__node__descriptor, bytes, memory);
                bool is_right = copy != nullptr && serialized(*copy) == bytes;
                for (size_t size = 1; size < bytes.size(); size++) {
                    is_right &= decode_tree(pg_query__node__descriptor, bytes.substr(0, size), memory) == nullptr;
                }
                decoded += is_right ? 1 : 0;
            }
        });
    assert_int_equal(decoded, 5);
}
