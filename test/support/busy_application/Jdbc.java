import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import com.zaxxer.hikari.HikariConfig;
import com.zaxxer.hikari.HikariDataSource;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicLong;
import org.postgresql.PGConnection;

/** Runs the statements on standard input with pgjdbc and HikariCP. See README.md. */
public class Jdbc {
    static final AtomicLong turns = new AtomicLong();
    static HikariDataSource pool;

    public static void main(String[] arguments) throws Exception {
        ExecutorService threads = Executors.newCachedThreadPool();
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            JsonObject request = JsonParser.parseString(line).getAsJsonObject();
            if (request.has("open")) {
                open(request.getAsJsonObject("open"));
                System.out.println("{}");
            } else if (request.has("close")) {
                pool.close();
                System.out.println("{}");
            } else {
                threads.execute(() -> System.out.println(answer(request)));
            }
        }
        System.exit(0);
    }

    static void open(JsonObject how) {
        HikariConfig config = new HikariConfig();
        config.setJdbcUrl(String.format(
            "jdbc:postgresql://%s:%s/%s", how.get("host").getAsString(), how.get("port"), how.get("database").getAsString()));
        config.setUsername(how.get("user").getAsString());
        config.setMaximumPoolSize(how.get("size").getAsInt());
        pool = new HikariDataSource(config);
    }

    static JsonObject answer(JsonObject request) {
        JsonObject reply = new JsonObject();
        JsonArray results = new JsonArray();
        reply.add("id", request.get("id"));
        reply.add("results", results);
        boolean transaction = request.get("transaction").getAsBoolean();
        // The pool rolls back a transaction that has failed.
        try (Connection connection = pool.getConnection()) {
            reply.addProperty("connection", connection.unwrap(PGConnection.class).getBackendPID());
            reply.addProperty("turn", turns.getAndIncrement());
            connection.setAutoCommit(!transaction);
            for (JsonElement statement : request.getAsJsonArray("statements")) {
                results.add(run(connection, statement.getAsJsonObject()));
            }
            if (transaction) {
                connection.commit();
            }
        } catch (SQLException | RuntimeException | AssertionError failure) {
            JsonObject error = new JsonObject();
            error.addProperty("sqlstate", failure instanceof SQLException known ? known.getSQLState() : null);
            error.addProperty("message", failure.toString());
            reply.add("error", error);
        }
        return reply;
    }

    static JsonArray run(Connection connection, JsonObject statement) throws SQLException {
        try (PreparedStatement prepared = connection.prepareStatement(statement.get("sql").getAsString())) {
            int number = 0;
            for (JsonElement parameter : statement.getAsJsonArray("parameters")) {
                if (parameter.getAsJsonPrimitive().isNumber()) {
                    prepared.setInt(++number, parameter.getAsInt());
                } else {
                    prepared.setString(++number, parameter.getAsString());
                }
            }
            JsonArray rows = new JsonArray();
            ResultSet result = prepared.execute() ? prepared.getResultSet() : null;
            while (result != null && result.next()) {
                JsonObject row = new JsonObject();
                for (int column = 1; column <= result.getMetaData().getColumnCount(); column++) {
                    row.addProperty(result.getMetaData().getColumnLabel(column), result.getString(column));
                }
                rows.add(row);
            }
            return rows;
        }
    }
}
