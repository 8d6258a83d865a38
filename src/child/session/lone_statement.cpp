#include "child/session/lone_statement.h"

#include "child/protocol/batch_reader.h"
#include "child/protocol/wire.h"
#include "common/number_text.h"

namespace pgbalancer {

namespace {

// Type OIDs from pg_type.dat.
constexpr uint32_t kBool = 16;
constexpr uint32_t kInt8 = 20;
constexpr uint32_t kInt4 = 23;

// Reads the format code of the only parameter or column. Returns false for several codes, or for an unknown code.
bool read_format(FieldReader &fields, bool &binary) {
    const uint16_t count = fields.u16();
    const uint16_t code = count == 1 ? fields.u16() : 0;
    binary = code == 1;
    return count <= 1 && code <= 1;
}

bool read_bind(FieldReader &fields, LoneStatement &lone) {
    lone.portal = fields.string();
    const std::string_view name = fields.string();
    if ((!lone.messages.empty() && name != lone.name) || !read_format(fields, lone.binary_parameter)) {
        return false;
    }
    const uint16_t count = fields.u16();
    if (count == 1) {
        lone.parameter = fields.bytes(fields.u32()); // NULL has the length -1, which makes `fields` fail
    }
    return count <= 1 && read_format(fields, lone.binary_result);
}

// Reads one message. Returns its letter for LoneStatement::messages, or 0 if the message does not fit the statement.
char read_message(char type, FieldReader &fields, LoneStatement &lone) {
    const bool bound = lone.messages.find('B') != std::string::npos;
    switch (type) {
    case 'P':
        lone.name = fields.string();
        (void)fields.bytes(fields.rest().size()); // the caller has set text and types already
        return lone.messages.empty() ? 'P' : '\0';
    case 'B': return !bound && read_bind(fields, lone) ? 'B' : '\0';
    case 'D':
        if (static_cast<char>(fields.u8()) != (bound ? 'P' : 'S') ||
            fields.string() != (bound ? lone.portal : lone.name)) {
            return '\0';
        }
        return bound ? 'd' : 'D';
    case 'E': {
        const bool same = fields.string() == lone.portal;
        lone.most_rows = fields.u32();
        return bound && same ? 'E' : '\0';
    }
    default: return '\0';
    }
}

// Returns the type of $1: the declared type, or int4, which the server would infer.
uint32_t parameter_type(std::string_view types) {
    FieldReader fields(types);
    const uint32_t declared = fields.u16() > 0 ? fields.u32() : 0;
    return declared != 0 ? declared : kInt4;
}

void append_description(std::string &out, std::string_view column, bool binary) {
    MessageWriter w(out);
    if (column.empty()) {
        w.begin('n').end();
    } else {
        w.begin('T').u16(1).string(column).u32(0).u16(0).u32(kBool).u16(1).u32(UINT32_MAX).u16(binary ? 1 : 0).end();
    }
}

} // namespace

LoneStatement::Read LoneStatement::read_batch(std::string_view data) {
    is_query = false;
    BatchReader reader(data);
    while (!messages.ends_with('E')) {
        const BatchReader::Step step = reader.next();
        if (step != BatchReader::Step::message) {
            return step == BatchReader::Step::incomplete ? Read::incomplete : Read::other;
        }
        FieldReader fields(reader.body());
        const char message = read_message(reader.type(), fields, *this);
        if (message == '\0' || !fields.ok() || !fields.rest().empty()) {
            return Read::other;
        }
        messages += message;
    }
    bytes = reader.bytes();
    return FieldReader(types).u16() <= (parameter ? 1 : 0) ? Read::whole : Read::other;
}

std::optional<uint32_t> LoneStatement::integer_parameter(bool cast) const {
    const uint32_t type = parameter_type(types);
    if (!parameter || (type != kInt4 && !cast)) {
        return std::nullopt;
    }
    if (!binary_parameter) {
        return parse_number<uint32_t>(*parameter);
    }
    FieldReader fields(*parameter);
    const uint32_t high = type == kInt8 ? fields.u32() : 0;
    const uint32_t low = fields.u32();
    const bool is_integer = (type == kInt4 || type == kInt8) && fields.ok() && fields.rest().empty();
    return is_integer && high == 0 ? std::optional(low) : std::nullopt;
}

void LoneStatement::append_preamble(std::string &out, std::string_view column) const {
    if (is_query && !column.empty()) {
        append_description(out, column, false);
    }
    for (const char message : messages) {
        MessageWriter w(out);
        switch (message) {
        case 'P': w.begin('1').end(); break;
        case 'B': w.begin('2').end(); break;
        case 'D':
            w.begin('t').u16(parameter ? 1 : 0);
            if (parameter) {
                w.u32(parameter_type(types));
            }
            w.end();
            append_description(out, column, false);
            break;
        case 'd': append_description(out, column, binary_result); break;
        default: break;
        }
    }
}

void LoneStatement::append_true(std::string &out) const {
    MessageWriter(out).begin('D').u16(1).u32(1).u8(binary_result ? 1 : 't').end();
    if (most_rows == 1) {
        MessageWriter(out).begin('s').end(); // PortalSuspended: at the row limit, a server does not look for more rows
    } else {
        append_command_complete(out, "SELECT 1");
    }
}

} // namespace pgbalancer
