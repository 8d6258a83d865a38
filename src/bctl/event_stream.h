// event_stream.h: an incremental parser for server-sent events (HTML standard, 9.2.6). Pure.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer::bctl {

class EventStream {
  public:
    // Returns the data of each event that these bytes complete. An event longer than 1 MiB is dropped.
    std::vector<std::string> push(std::string_view bytes);
    // The ID of the last complete event, or else the ID at which the stream began. Empty if unknown.
    const std::string &last_id() const { return last_id_; }

  private:
    void end_line(std::vector<std::string> &events);

    std::string line_;
    std::string data_;
    std::string id_;
    std::string last_id_;
    bool after_cr_ = false;
};

} // namespace pgbalancer::bctl
