#include "watchdog/leases/pulse.h"

#include "watchdog/agreed/peer_message.h"

namespace pgbalancer {

namespace {

// One list of fields serves both writing and reading, so that neither can miss a field.
template <class Each> void for_each_field(Each each, auto &pulse) {
    each("version", pulse.version);
    each("cluster", pulse.cluster);
    each("member", pulse.member);
    each("process", pulse.process);
    each("sent", pulse.sent_us);
    each("wall", pulse.wall_us);
    each("to_process", pulse.to_process);
    each("echo", pulse.echo_us);
    each("leads", pulse.leads);
    each("term", pulse.term);
    each("leader", pulse.leader);
    each("promise", pulse.promise_us);
    each("released", pulse.released_us);
    each("free", pulse.free_us);
    each("voters", pulse.voters);
    each("planned", pulse.planned);
    each("granted", pulse.granted_us);
    each("speaks", pulse.speaks);
    each("silence", pulse.silence_us);
    each("unable", pulse.unable);
    each("founded", pulse.founded);
    each("revision", pulse.revision);
    each("in_force", pulse.in_force);
    each("complied", pulse.complied);
    each("gap", pulse.gap);
    each("witness", pulse.witness);
    each("address", pulse.address);
    each("unfit", pulse.unfit);
    each("no_disk", pulse.no_disk);
    each("leaving", pulse.leaving);
    each("founder", pulse.founder);
    each("lost_0", pulse.lost[0]);
    each("lost_1", pulse.lost[1]);
    each("known_0", pulse.known[0]);
    each("known_1", pulse.known[1]);
}

void write(PeerMessageWriter &writer, const char *name, const std::string &value) { writer.put(name, value); }
void write(PeerMessageWriter &writer, const char *name, bool value) { writer.put(name, value ? 1 : 0); }
template <class Number> void write(PeerMessageWriter &writer, const char *name, Number value) {
    writer.put(name, value);
}

void read(const PeerMessageReader &reader, const char *name, std::string &value) { value = reader.text(name); }
void read(const PeerMessageReader &reader, const char *name, bool &value) { value = reader.number<int>(name) == 1; }
template <class Number> void read(const PeerMessageReader &reader, const char *name, Number &value) {
    value = reader.number<Number>(name, value);
}

} // namespace

std::string Pulse::text() const {
    PeerMessageWriter writer(kPulseKind);
    for_each_field([&writer](const char *name, const auto &value) { write(writer, name, value); }, *this);
    return writer.take();
}

std::optional<Pulse> Pulse::from_text(std::string_view text) {
    const PeerMessageReader reader(text);
    if (reader.kind() != kPulseKind) {
        return std::nullopt;
    }
    Pulse pulse;
    for_each_field([&reader](const char *name, auto &value) { read(reader, name, value); }, pulse);
    return pulse;
}

} // namespace pgbalancer
