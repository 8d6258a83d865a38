// Buffer: a queue of bytes in one piece, without memory when it is empty.
#include "child/protocol/endpoint.h"

#include <string>

#include "unit/test.h"

using namespace pgbalancer;

TEST(an_empty_buffer_has_no_memory) {
    Buffer buffer;
    assert_true(buffer.empty() && buffer.view().data() == nullptr);
    buffer.append({});
    assert_true(buffer.empty() && buffer.view().data() == nullptr);
    buffer.append("abc");
    assert_true(buffer.size() == 3 && buffer.view() == "abc");
    buffer.consume(3);
    assert_true(buffer.empty() && buffer.view().data() == nullptr);
    buffer.append("de");
    buffer.clear();
    assert_true(buffer.empty() && buffer.view().data() == nullptr);
    buffer.append("fg");
    assert_true(buffer.view() == "fg");
}

TEST(consumed_bytes_make_room) {
    Buffer buffer;
    buffer.append(std::string(2000, 'a'));
    const char *const place = buffer.view().data();
    buffer.consume(1500);
    buffer.append(std::string(1500, 'b')); // fits only when the rest moves to the front
    assert_true(buffer.view().data() == place);
    assert_true(buffer.view() == std::string(500, 'a') + std::string(1500, 'b'));
}

// Against a string, with sizes around those at which it grows.
TEST(a_buffer_behaves_like_a_string) {
    Buffer buffer;
    std::string model;
    uint32_t random = 12345;
    size_t different = 0;
    size_t most = 0;
    for (int step = 0; step < 20000; step++) {
        random = random * 1664525 + 1013904223;
        if ((random >> 16 & 1) != 0 || model.empty()) {
            const size_t size = (random >> 17) % ((step & 63) == 0 ? 9000 : 300);
            std::string bytes(size, '\0');
            for (char &c : bytes) {
                c = static_cast<char>(++random);
            }
            buffer.append(bytes);
            model += bytes;
        } else {
            const size_t size = (random >> 17) % (model.size() + 1);
            buffer.consume(size);
            model.erase(0, size);
        }
        most = model.size() > most ? model.size() : most;
        different += buffer.view() == model && buffer.size() == model.size() && buffer.empty() == model.empty() ? 0 : 1;
    }
    assert_int_equal(different, 0);
    assert_true(most > 8192);
}
