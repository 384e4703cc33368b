import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.Scanner;

/** Client URL: a client with pgJDBC. session.py describes what it reads and prints. */
class Client {
    static final Scanner LINES = new Scanner(System.in);

    public static void main(String[] arguments) {
        while (LINES.hasNextLine()) {
            String line = LINES.nextLine();
            try (Connection connection = DriverManager.getConnection(arguments[0], null, System.getenv("PGPASSWORD"))) {
                System.out.println(run(connection, line.split(" ")));
                while (LINES.hasNextLine()) {
                    System.out.println(run(connection, LINES.nextLine().split(" ")));
                }
            } catch (SQLException error) {
                System.out.println("error: " + error.getMessage().replace('\n', ' '));
            }
        }
    }

    static String run(Connection connection, String[] words) throws SQLException {
        if (words[0].equals("read")) {
            try (PreparedStatement select = connection.prepareStatement("SELECT name FROM " + words[1] + " WHERE id = ?")) {
                select.setInt(1, Integer.parseInt(words[2]));
                ResultSet rows = select.executeQuery();
                rows.next();
                return rows.getString(1);
            }
        }
        if (words[0].equals("write")) {
            try (PreparedStatement insert = connection.prepareStatement("INSERT INTO written (name) VALUES (?)")) {
                insert.setString(1, words[1]);
                insert.execute();
                return "done";
            }
        }
        if (words[0].equals("serializable")) {
            connection.setTransactionIsolation(Connection.TRANSACTION_SERIALIZABLE);
            return "done";
        }
        if (words[0].equals("sql")) {
            try (PreparedStatement statement = connection.prepareStatement(String.join(" ", words).substring("sql ".length()))) {
                return statement.execute() && statement.getResultSet().next() ? statement.getResultSet().getString(1) : "done";
            }
        }
        try (PreparedStatement sleep = connection.prepareStatement("SELECT pg_sleep(60)")) {
            new Thread(() -> cancelAtNextLine(sleep)).start();
            sleep.execute();
            return "done";
        }
    }

    static void cancelAtNextLine(PreparedStatement statement) {
        LINES.nextLine();
        try {
            statement.cancel();
        } catch (SQLException error) {
            throw new IllegalStateException(error);
        }
    }
}
