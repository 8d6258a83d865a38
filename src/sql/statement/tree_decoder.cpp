#include "sql/statement/tree_decoder.h"

#include "common/varint.h"

#include <algorithm>
#include <bit>
#include <cstddef>
#include <cstdint>
#include <optional>

namespace pgbalancer {

namespace {

template <class Value> Value &member_at(ProtobufCMessage &message, size_t offset) {
    return *reinterpret_cast<Value *>(reinterpret_cast<std::byte *>(&message) + offset);
}

void append_child(ProtobufCMessage &message, const ProtobufCFieldDescriptor &field, ProtobufCMessage *child,
                  std::pmr::monotonic_buffer_resource &memory) {
    auto &count = member_at<size_t>(message, field.quantifier_offset);
    auto &children = member_at<ProtobufCMessage **>(message, field.offset);
    if (count == 0 || std::has_single_bit(count)) { // the capacity doubles
        auto **larger = std::pmr::polymorphic_allocator<ProtobufCMessage *>(&memory).allocate(count * 2 + 1);
        std::copy_n(children, count, larger);
        children = larger;
    }
    children[count++] = child;
}

// `number` is the field's value, or the length of the content that `bytes` begins with.
bool take_field(ProtobufCMessage &message, const ProtobufCFieldDescriptor &field, uint64_t number,
                std::string_view &bytes, std::pmr::monotonic_buffer_resource &memory) {
    switch (field.type) {
    case PROTOBUF_C_TYPE_BOOL:
    case PROTOBUF_C_TYPE_ENUM:
    case PROTOBUF_C_TYPE_INT32:
    case PROTOBUF_C_TYPE_UINT32: member_at<uint32_t>(message, field.offset) = static_cast<uint32_t>(number); break;
    case PROTOBUF_C_TYPE_INT64:
    case PROTOBUF_C_TYPE_UINT64: member_at<uint64_t>(message, field.offset) = number; break;
    case PROTOBUF_C_TYPE_STRING: {
        char *text = static_cast<char *>(memory.allocate(number + 1, 1));
        text[bytes.copy(text, number)] = '\0';
        member_at<char *>(message, field.offset) = text;
        bytes.remove_prefix(number);
        break;
    }
    case PROTOBUF_C_TYPE_MESSAGE: {
        ProtobufCMessage *child = decode_tree(*static_cast<const ProtobufCMessageDescriptor *>(field.descriptor),
                                              bytes.substr(0, number), memory);
        bytes.remove_prefix(number);
        if (field.label == PROTOBUF_C_LABEL_REPEATED) {
            append_child(message, field, child, memory);
        } else {
            member_at<ProtobufCMessage *>(message, field.offset) = child;
        }
        return child != nullptr;
    }
    default: return false;
    }
    return field.label != PROTOBUF_C_LABEL_REPEATED;
}

} // namespace

ProtobufCMessage *decode_tree(const ProtobufCMessageDescriptor &type, std::string_view bytes,
                              std::pmr::monotonic_buffer_resource &memory) {
    auto *message = static_cast<ProtobufCMessage *>(memory.allocate(type.sizeof_message));
    type.message_init(message);
    while (!bytes.empty()) {
        const std::optional<uint64_t> key = take_varint(bytes);
        const std::optional<uint64_t> number = take_varint(bytes);
        const ProtobufCFieldDescriptor *field =
            key ? protobuf_c_message_descriptor_get_field(&type, static_cast<unsigned>(*key >> 3)) : nullptr;
        if (field == nullptr || !number) {
            return nullptr;
        }
        const bool has_content = field->type == PROTOBUF_C_TYPE_STRING || field->type == PROTOBUF_C_TYPE_MESSAGE;
        if ((*key & 7) != (has_content ? PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED : PROTOBUF_C_WIRE_TYPE_VARINT) ||
            (has_content && *number > bytes.size()) || !take_field(*message, *field, *number, bytes, memory)) {
            return nullptr;
        }
        if ((field->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0) {
            member_at<uint32_t>(*message, field->quantifier_offset) = field->id;
        }
    }
    return message;
}

} // namespace pgbalancer
