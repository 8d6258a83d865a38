// BatchedReceives: the ready sockets of a turn are read in one call, and each endpoint gets its own bytes.
#include "unit/child/endpoint_peer.h"

#include <cerrno>
#include <deque>
#include <thread>

#include "unit/test.h"

using namespace pgbalancer;

// Many containers refuse io_uring, and reads are not batched there.
std::shared_ptr<SocketRing> ring_or_skip() {
    auto ring = make_ring();
    if (ring == nullptr) {
        skip();
    }
    return ring;
}

TEST(each_endpoint_gets_its_own_bytes) {
    constexpr size_t kPeers = 100;
    BatchedSends sends;
    BatchedReceives turn;
    turn.use(ring_or_skip());
    std::deque<Peer> peers(kPeers);
    size_t wrong = 0;
    for (unsigned round = 0; round < 3; round++) {
        for (size_t i = 0; i < kPeers; i++) {
            peers[i].join_turn(sends);
            peers[i].say(pattern(i + 1, round));
            wrong += peers[i].become_readable(turn) ? 0 : 1;
        }
        turn.deliver();
    }
    for (size_t i = 0; i < kPeers; i++) {
        wrong += peers[i].read() == pattern(i + 1, 0) + pattern(i + 1, 1) + pattern(i + 1, 2) ? 0 : 1;
    }
    assert_int_equal(wrong, 0);
}

TEST(silence_an_end_and_an_error_are_told_apart) {
    BatchedSends sends;
    BatchedReceives turn;
    turn.use(ring_or_skip());
    Peer silent;
    Peer gone;
    Peer reset;
    for (Peer *peer : {&silent, &gone, &reset}) {
        peer->join_turn(sends);
        (void)peer->become_readable(turn);
    }
    Outgoing out;
    out.add_copy(reset, "unread");
    out.flush();
    sends.deliver();
    gone.hang_up();
    reset.hang_up();
    turn.deliver();
    assert_int_equal(silent.last_result, -EAGAIN);
    assert_int_equal(gone.last_result, 0);
    assert_int_equal(reset.last_result, -ECONNRESET);
}

TEST(a_single_endpoint_reads_without_the_ring) {
    BatchedSends sends;
    BatchedReceives turn;
    turn.use(ring_or_skip());
    Peer peer;
    peer.join_turn(sends);
    peer.say("word");
    (void)peer.become_readable(turn);
    turn.deliver();
    assert_int_equal(peer.last_result, -EINTR);
}

TEST(a_forgotten_endpoint_is_not_called) {
    BatchedSends sends;
    BatchedReceives turn;
    turn.use(ring_or_skip());
    Peer peers[4];
    for (Peer &peer : peers) {
        peer.join_turn(sends);
        peer.say("word");
        (void)peer.become_readable(turn);
    }
    turn.forget(peers[0]);
    turn.forget(peers[0]);                             // nothing any more
    peers[1].on_read = [&] { turn.forget(peers[2]); }; // as a server that takes its client along
    peers[3].on_read = [&] { turn.forget(peers[1]); }; // who has been told already
    turn.deliver();
    assert_string_equal(peers[0].read().c_str(), "");
    assert_string_equal(peers[1].read().c_str(), "word");
    assert_string_equal(peers[2].read().c_str(), "");
    assert_string_equal(peers[3].read().c_str(), "word");
}

TEST(without_a_ring_reads_are_not_batched) {
    BatchedSends sends;
    BatchedReceives turn;
    turn.use(nullptr);
    Peer peer;
    peer.join_turn(sends);
    const bool waits = peer.become_readable(turn);
    assert_false(waits);
}

TEST(removing_the_ring_leaves_no_socket_unread) {
    BatchedSends sends;
    BatchedReceives turn;
    turn.use(make_ring());
    Peer peers[2];
    for (Peer &peer : peers) {
        peer.join_turn(sends);
        peer.say("word");
        if (!peer.become_readable(turn)) {
            peer.read_now();
        }
    }
    turn.use(nullptr); // as a reload does in the middle of a turn
    turn.deliver();
    assert_string_equal(peers[0].read().c_str(), "word");
    assert_string_equal(peers[1].read().c_str(), "word");
}

// Another thread may not enter the ring. That failure stands in for a kernel without memory.
TEST(bytes_that_a_broken_ring_did_not_send_are_sent_once) {
    const std::shared_ptr<SocketRing> ring = make_ring();
    BatchedSends sends;
    BatchedReceives receives;
    sends.use(ring);
    receives.use(ring);
    Outgoing out;
    Peer peers[2];
    for (Peer &peer : peers) {
        peer.join_turn(sends);
        out.add_copy(peer, "question");
    }
    out.flush();
    std::thread([&] { sends.deliver(); }).join();
    for (Peer &peer : peers) {
        peer.say("answer");
        if (!peer.become_readable(receives)) {
            peer.read_now();
        }
    }
    receives.deliver();
    for (Peer &peer : peers) {
        const std::string heard = peer.received();
        assert_string_equal(heard.c_str(), "question");
        assert_string_equal(peer.read().c_str(), "answer");
    }
}
