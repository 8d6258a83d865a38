#include "cli/migration/import.h"

#include "cli/migration/pgbouncer.h"
#include "cli/migration/pgpool.h"
#include "cli/migration/writer.h"
#include "common/edited_file.h"
#include "common/userlist.h"
#include "config/config_loader.h"
#include "config/setting.h"

#include <algorithm>
#include <filesystem>

namespace pgbalancer {

namespace {

int workers_here() {
    const ConfigLoad plain = load_config_text("backend_hostname0 = localhost\n", "/pgbalancer.conf");
    return plain.config ? plain.config->num_init_children : 1;
}

std::string absolute(const std::string &path) {
    std::error_code error;
    const auto whole = std::filesystem::absolute(path, error);
    return error ? path : whole.lexically_normal().string();
}

ImportedConfiguration finish(Translation &translation, const std::string &source) {
    const std::string &directory = translation.request.directory;
    const std::string path =
        directory.empty() ? translation.absolute("pgbalancer.conf") : directory + "/pgbalancer.conf";
    ImportedConfiguration result;
    result.text = write_configuration(translation.out, path, source, translation.own_number);
    result.pool_passwd = std::move(translation.pool_passwd);
    result.pool_hba = std::move(translation.pool_hba);
    result.remarks = translation.out.remarks();
    result.has_secrets = std::ranges::any_of(translation.out.lines(), [](const DraftLine &line) {
        return !line.value.empty() && (line.name.find("password") != std::string::npos || line.name == "wd_authkey");
    });
    result.refused = translation.out.is_refused();
    return result;
}

} // namespace

Result<ImportedConfiguration> import_configuration(const ImportRequest &request) {
    const auto file = read_edited_file(request.path, kMaxConfigBytes);
    if (!file) {
        return Error{request.path + ": " + file.error().message};
    }
    const std::string_view text = file->text.view();
    if (is_userlist(text)) {
        return Error{request.path + ": this is a password file: import the pgbouncer.ini that refers to it"};
    }
    const bool of_pgbouncer = is_pgbouncer_text(text);
    const std::string source = absolute(request.path);
    Translation translation{.request = request,
                            .program = of_pgbouncer ? ForeignProgram::pgbouncer : ForeignProgram::pgpool,
                            .directory = std::filesystem::path(source).parent_path().string(),
                            .workers = workers_here(),
                            .in = {},
                            .out = Draft(request.accepted)};
    if (of_pgbouncer) {
        translate_pgbouncer(translation, text);
    } else {
        read_pgpool(translation, text);
        if (translation.in.list().empty() && !translation.out.is_refused()) {
            return Error{request.path + ": the file contains no settings"};
        }
        translate_pgpool(translation);
    }
    return finish(translation, source);
}

} // namespace pgbalancer
