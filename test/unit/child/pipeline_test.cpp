// The queue of replies that a server owes, and the look-ahead over a batch.
#include "child/protocol/pipeline.h"

#include <deque>
#include <memory>
#include <string>

#include "unit/test.h"

using namespace pgbalancer;

bool operator==(const Expectation &a, const Expectation &b) {
    return a.reply == b.reply && a.purpose == b.purpose && a.note == b.note;
}

bool same(ExpectationQueue &queue, const std::deque<Expectation> &model) {
    if (queue.size() != model.size() || queue.empty() != model.empty()) {
        return false;
    }
    for (size_t i = 0; i < model.size(); i++) {
        if (!(queue.at(i) == model[i])) {
            return false;
        }
    }
    return model.empty() || queue.front() == model.front();
}

TEST(the_ring_behaves_like_a_deque) {
    ExpectationQueue queue;
    std::deque<Expectation> model;
    uint32_t random = 99;
    uint32_t number = 0;
    size_t different = 0;
    size_t most = 0;
    for (int step = 0; step < 20000; step++) {
        random = random * 1664525 + 1013904223;
        const Expectation next{static_cast<Reply>(number % 10), static_cast<Purpose>(number % 9), number};
        // It fills for a while and drains for a while, so that it grows while wrapped around.
        const bool filling = (step / 100) % 2 == 0;
        const uint32_t choice = (random >> 20) % 16;
        if (model.empty() || choice < (filling ? 9 : 5)) {
            queue.push(next);
            model.push_back(next);
        } else if (choice < (filling ? 11 : 6)) {
            queue.push_front(next);
            model.push_front(next);
        } else if (choice < 15) {
            queue.pop();
            model.pop_front();
        } else {
            const size_t at = (random >> 8) % model.size();
            queue.erase(at);
            model.erase(model.begin() + static_cast<std::ptrdiff_t>(at));
        }
        number++;
        most = model.size() > most ? model.size() : most;
        different += same(queue, model) ? 0 : 1;
    }
    queue.clear();
    assert_true(queue.empty() && queue.size() == 0);
    queue.push({Reply::sync, Purpose::client, 7});
    assert_true(queue.size() == 1 && queue.front().note == 7);
    assert_int_equal(different, 0);
    assert_true(most > 64);
}

TEST(push_front_works_on_an_empty_ring) {
    ExpectationQueue queue;
    queue.push_front({Reply::query, Purpose::client, 1});
    queue.push_front({Reply::bind, Purpose::client, 2});
    assert_true(queue.size() == 2 && queue.at(0).note == 2 && queue.at(1).note == 1);
}

TEST(only_some_replies_end_with_ready_for_query) {
    const struct {
        Reply last;
        bool ends;
    } cases[] = {
        {Reply::query, true},
        {Reply::function_call, true},
        {Reply::sync, true},
        {Reply::parse, false},
        {Reply::bind, false},
        {Reply::describe_statement, false},
        {Reply::describe_portal, false},
        {Reply::execute, false},
        {Reply::close, false},
        {Reply::close_locally, false},
        {Reply::copy_end, false},
    };
    for (const auto &c : cases) {
        ExpectationQueue queue;
        queue.push({Reply::sync, Purpose::client, 0});
        queue.push({Reply::execute, Purpose::client, 0});
        queue.push({c.last, Purpose::client, 0});
        const bool ends = queue.ends_with_ready();
        assert_int_equal(ends, c.ends);
    }
}

// ---- BatchReader ----

using Step = BatchReader::Step;

std::string message(char type, std::string_view body) {
    std::string out;
    MessageWriter(out).begin(type).bytes(body).end();
    return out;
}

// The types of the messages, how far they reach, and how it ended: '.' more must come, '!' unfit. Stops at Sync.
std::string steps(std::string_view bytes) {
    // A heap block of exactly that size: reading past it is seen by a sanitizer.
    const std::unique_ptr<char[]> exact(new char[bytes.size()]);
    bytes.copy(exact.get(), bytes.size());
    BatchReader reader({exact.get(), bytes.size()});
    std::string out;
    for (;;) {
        const Step step = reader.next();
        if (step != Step::message) {
            return out + (step == Step::incomplete ? '.' : '!');
        }
        out += reader.type() + std::string(reader.body()) + std::to_string(reader.bytes()) + ' ';
        if (reader.type() == 'S') {
            return out;
        }
    }
}

const std::string kBatch = message('P', "p") + message('B', "bb") + message('E', "") + message('S', "");

TEST(messages_come_one_after_another) {
    assert_string_equal(steps(kBatch).c_str(), "Pp6 Bbb13 E18 S23 ");
    assert_string_equal(steps("").c_str(), ".");
}

TEST(a_cut_batch_is_incomplete) {
    const size_t ends[] = {6, 13, 18};
    const std::string whole = "Pp6 Bbb13 E18 ";
    for (size_t size = 0; size < kBatch.size(); size++) {
        std::string expected;
        size_t taken = 0;
        for (size_t i = 0; i < std::size(ends) && ends[i] <= size; i++) {
            taken = whole.find(' ', taken) + 1;
        }
        expected = whole.substr(0, taken) + ".";
        assert_string_equal(steps(std::string_view(kBatch).substr(0, size)).c_str(), expected.c_str());
    }
}

TEST(an_invalid_message_ends_the_batch) {
    assert_string_equal(steps(kBatch.substr(0, 6) + message('?', "")).c_str(), "Pp6 !");
    assert_string_equal(steps(std::string("B\0\0\0\3", 5)).c_str(), "!");
}

TEST(a_long_batch_is_rejected_by_its_header) {
    const std::string largest = message('B', std::string(BatchReader::kMaxBytes - 2 * kHeaderBytes, 'x'));
    const std::string fits = largest + message('S', "");
    const std::string over = largest + message('H', "") + message('S', "");
    assert_int_equal(fits.size(), BatchReader::kMaxBytes);
    assert_true(steps(fits).ends_with("S65536 "));
    assert_true(steps(over).ends_with("H65536 !"));
    // The header says so before the body has come.
    std::string head = message('B', "");
    write_u32(head.data() + 1, BatchReader::kMaxBytes);
    assert_string_equal(steps(head).c_str(), "!");
    write_u32(head.data() + 1, BatchReader::kMaxBytes - 1);
    assert_string_equal(steps(head).c_str(), ".");
}
