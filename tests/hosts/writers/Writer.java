import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.SQLException;

/** Writer URL DIRECTORY: inserts rows on one connection, and on a new one after an error, as a pool would. */
class Writer {
    public static void main(String[] words) throws InterruptedException {
        Path place = Path.of(words[1]);
        int n = 0;
        while (runs(place)) {
            try (Connection connection = DriverManager.getConnection(words[0], null, System.getenv("PGPASSWORD"));
                    PreparedStatement insert = connection.prepareStatement("insert into rows values (?)")) {
                while (runs(place)) {
                    insert.setString(1, "jdbc" + ++n);
                    insert.execute();
                    System.out.println("jdbc" + n + " " + System.currentTimeMillis() + "e-3");
                    Thread.sleep(100);
                }
            } catch (SQLException error) {
                System.err.println(error.getMessage());
                Thread.sleep(100);
            }
        }
    }

    static boolean runs(Path place) {
        return Files.exists(place) && !Files.exists(place.resolve("stop"));
    }
}
